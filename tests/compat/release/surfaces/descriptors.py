"""Finds the changes of .proto files that break a program, or a file, made with the older ones."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from google.protobuf import descriptor_pb2 as pb

Facts = Iterator[tuple[str, str]]  # an element's full name, and what must stay true of it


def breaks(old: pb.FileDescriptorSet, new: pb.FileDescriptorSet) -> list[str]:
    """Return a line for each break. Additions are none, unless they take a reserved number."""
    now = dict(_facts(new))
    return [
        f"{name}: was {fact}, is {now.get(name, 'gone')}"
        for name, fact in _facts(old)
        if now.get(name) != fact
    ]


def _facts(files: pb.FileDescriptorSet) -> Facts:
    for file in files.file:
        if file.package == "google.protobuf":
            continue
        yield file.name, file.syntax
        for each in (*file.message_type, *file.enum_type, *file.service):
            yield f"{file.package}.{each.name}", f"in {file.name}"  # programs import it from there
        yield from _messages(file.package, file.message_type)
        yield from _enums(file.package, file.enum_type)
        for service in file.service:
            for method in service.method:
                request = "stream " * method.client_streaming + method.input_type
                response = "stream " * method.server_streaming + method.output_type
                yield f"{file.package}.{service.name}.{method.name}", f"({request}) returns ({response})"


def _messages(scope: str, messages: Iterable[pb.DescriptorProto]) -> Facts:
    for message in messages:
        name = f"{scope}.{message.name}"
        for field in message.field:
            yield f"{name}.{field.name}", _field(message, field)
        for reserved in message.reserved_range:
            yield from _reserved(name, range(reserved.start, reserved.end))
        for nested in message.nested_type:
            yield f"{name}.{nested.name}", "a map" if nested.options.map_entry else "a message"
        yield from _messages(name, message.nested_type)
        yield from _enums(name, message.enum_type)


def _field(message: pb.DescriptorProto, field: pb.FieldDescriptorProto) -> str:
    kind = field.type_name or field.Type.Name(field.type).removeprefix("TYPE_").lower()
    if field.label == field.LABEL_REPEATED:
        kind = f"repeated {kind}"
    elif field.proto3_optional:
        kind = f"optional {kind}"
    elif field.HasField("oneof_index"):
        kind = f"{kind} in oneof {message.oneof_decl[field.oneof_index].name}"
    return f"{kind} {field.json_name} = {field.number}"


def _enums(scope: str, enums: Iterable[pb.EnumDescriptorProto]) -> Facts:
    for enum in enums:
        name = f"{scope}.{enum.name}"
        for value in enum.value:
            yield f"{name}.{value.name}", str(value.number)
        for reserved in enum.reserved_range:  # unlike a message's, it includes its end
            yield from _reserved(name, range(reserved.start, reserved.end + 1))


def _reserved(name: str, numbers: range) -> Facts:
    for number in numbers[:1000]:  # `to max` has half a billion
        yield f"{name} number {number}", "reserved"
