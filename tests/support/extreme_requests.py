"""Requests with one extreme field each, generated from the descriptors of the services."""

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message_factory import GetMessageClass

from quorumlog.proto import records_pb2, service_pb2
from quorumlog.proto.encode import varint

_EXTREMES = {
    FieldDescriptor.CPPTYPE_BOOL: (True,),
    FieldDescriptor.CPPTYPE_ENUM: (1, -1, 2**31 - 1),
    FieldDescriptor.CPPTYPE_INT32: (-(2**31), 2**31 - 1),
    FieldDescriptor.CPPTYPE_INT64: (-(2**63), 2**63 - 1),
    FieldDescriptor.CPPTYPE_UINT32: (2**32 - 1,),
    FieldDescriptor.CPPTYPE_UINT64: (2**63, 2**64 - 1),
}
UNKNOWN_NUMBER = 999
SERVICES = {**records_pb2.DESCRIPTOR.services_by_name, **service_pb2.DESCRIPTOR.services_by_name}


def request_kind(method):
    """Return the descriptor of a method's request."""
    return SERVICES[method.service].methods_by_name[method.short_name].input_type


def paths(kind):
    """Yield every field of a message, at any depth, as the fields that lead to it."""
    for field in kind.fields:
        yield (field,)
        if field.message_type is not None:
            yield from ((field, *rest) for rest in paths(field.message_type))


def name_of(path):
    return ".".join(field.name for field in path)


def is_text(field):
    return field.cpp_type == FieldDescriptor.CPPTYPE_STRING


def sized(number, value):
    """Encode a string, bytes or a message as the field with this number."""
    return varint(number << 3 | 2) + varint(len(value)) + value


def numbers(field):
    """Yield a numeric field's extreme values, and zero, each encoded as that field."""
    kind = GetMessageClass(field.containing_type)
    for value in _EXTREMES.get(field.cpp_type, ()):
        encoded = kind(**{field.name: [value] if field.is_repeated else value}).SerializeToString()
        yield value, encoded
    if field.cpp_type in _EXTREMES:
        yield 0, empty(field)


def empty(field):
    """Encode a field with its default value, which overrides an earlier value."""
    if is_text(field) or field.message_type is not None:
        return sized(field.number, b"")
    fixed = {field.TYPE_FIXED32: (5, 4), field.TYPE_FIXED64: (1, 8)}
    wire_type, size = fixed.get(field.type, (0, 1))
    return varint(field.number << 3 | wire_type) + bytes(size)


def within(kind, parents, encoded, usual):
    """Return a request that has `encoded` in the message at `parents`, after that message's usual fields.

    `usual` maps the name of a message to the fields that make it valid.
    """
    fields = dict(usual.get(kind.name, {}))
    if parents:
        first, *rest = parents
        fields.pop(first.name, None)
        encoded = sized(first.number, within(first.message_type, rest, encoded, usual))
    return GetMessageClass(kind)(**fields).SerializeToString() + encoded
