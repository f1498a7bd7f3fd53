"""Shortens the traceback of every public error to the caller's own line, a message and a hint.

    Traceback (most recent call last):
      File "shop.py", line 6, in <module>
        producer.send("oders", b"espresso")
    quorumlog.client.base.errors.UnknownTopic: topic oders does not exist; did you mean orders?
    create it: client.create_topic('oders')

The library's frames are printed only in development mode (`python -X dev`), and the underlying gRPC error
is available as `cause`. Exceptions from application code are printed as usual: a deserializer's, or the one
that the caller was handling.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection
from functools import wraps
from inspect import Parameter, isasyncgenfunction, iscoroutinefunction, isgeneratorfunction, signature
from types import FrameType, FunctionType, TracebackType
from typing import Any

from quorumlog.client.base import forking
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.kafka_names import missing_methods
from quorumlog.client.base.options import bind_arguments

# The special methods that are part of the public API.
_SPECIAL = ("__init__", "__enter__", "__exit__", "__aenter__", "__aexit__")
# Modules that call application code, and the loop's thread, which forwards its tracebacks.
_CALLING_OUT = (
    "outgoing",
    "deserializers",
    "serializers",
    "partitioner",
    "producer",
    "loop_thread",
    "callback_lock",
)
# Modules whose frames are omitted too, such as a built-in serializer that the caller chose.
_CHOSEN = ("serializers", "loop_thread")
# A frame in one of these packages is not the caller's.
_OWN_PACKAGES = ("quorumlog", "grpc", "asyncio", "concurrent")


class Surface:
    """The base of the public classes, whose methods raise errors with shortened tracebacks.

    They also accept options by Kafka's names, and suggest equivalents for unknown arguments and methods.
    """

    def __init_subclass__(cls, *, written_out: Collection[str] = (), **others: Any) -> None:
        """Wrap the subclass's public methods to shorten tracebacks and accept Kafka's option names.

        Methods named in `written_out` are skipped: a wrapper would slow them, or lose results on Ctrl-C.
        """
        super().__init_subclass__(**others)
        for name, member in list(vars(cls).items()):
            is_public = name in _SPECIAL or not name.startswith("_")
            if is_public and isinstance(member, FunctionType) and name not in written_out:
                setattr(cls, name, _guarded(member))
        for name, elsewhere in missing_methods(cls.__name__.removeprefix("Async")).items():
            if not hasattr(cls, name):
                setattr(cls, name, elsewhere)

    def __dir__(self) -> list[str]:
        """List the attributes, except the placeholders that give hints for Kafka's method names."""
        return [name for name in super().__dir__() if hasattr(type(self), name) or name in vars(self)]


def shorten(error: Exception) -> None:
    """Remove the library's frames from an error's traceback. The caller must then use a bare `raise`."""
    if isinstance(error, QuorumlogError):
        error.hide_cause()
        error.__context__ = _handled_by_caller(error)
        if error.hint and error.hint not in getattr(error, "__notes__", ()):
            error.add_note(error.hint)
    if sys.flags.dev_mode:
        return
    if isinstance(error, QuorumlogError):
        error.__traceback__ = None
        if error.__cause__ is not None:
            error.__cause__.__traceback__ = _theirs(error.__cause__.__traceback__)
    elif error.__traceback__ is not None:  # its first frame is the caller of shorten()
        error.__traceback__ = _theirs(error.__traceback__.tb_next)


def _theirs(traceback: TracebackType | None) -> TracebackType | None:
    """Return the application's part of a traceback, or all of it if the error is a bug in the library."""
    below, last = traceback, ""
    while below is not None and _is_own(below.tb_frame):
        last = str(below.tb_frame.f_globals.get("__name__")).rpartition(".")[2]
        below = below.tb_next
    return below if last in (_CALLING_OUT if below is not None else _CHOSEN) else traceback


def _handled_by_caller(error: QuorumlogError) -> BaseException | None:
    """Return the exception that the caller was handling when it made the call, if any."""
    context = error.__context__
    while context is not None and context is not error:
        if context.__traceback__ is not None and not _is_own(context.__traceback__.tb_frame):
            return context
        context = context.__context__
    return None


def _is_own(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).partition(".")[0] in _OWN_PACKAGES


def _guarded(method: FunctionType) -> Callable[..., Any]:
    """Wrap a method to notice forks, handle arguments and shorten tracebacks. Generators are not wrapped."""
    parameters = signature(method).parameters.values()
    known = frozenset(each.name for each in parameters if each.kind is not Parameter.VAR_POSITIONAL)

    @wraps(method)
    def call(*arguments: Any, **named: Any) -> Any:
        if not forking.same_process[0]:
            forking.notice_fork()
        try:
            if named and not named.keys() <= known:
                named = bind_arguments(known, named)
            return method(*arguments, **named)
        except Exception as error:
            shorten(error)
            raise

    @wraps(method)
    async def call_async(*arguments: Any, **named: Any) -> Any:
        if not forking.same_process[0]:
            forking.notice_fork()
        try:
            if named and not named.keys() <= known:
                named = bind_arguments(known, named)
            return await method(*arguments, **named)
        except Exception as error:
            shorten(error)
            raise

    if iscoroutinefunction(method):
        return call_async
    is_generator = isgeneratorfunction(method) or isasyncgenfunction(method)
    return method if is_generator else call
