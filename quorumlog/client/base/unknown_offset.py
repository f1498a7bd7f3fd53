"""UnknownOffset: the result in place of an offset that the client cannot know."""

from __future__ import annotations

from typing import Final


class UnknownOffset(int):
    """An offset that is not known. It equals -1, but no call accepts it as a position.

    As a position, a plain -1 means "the last record", so a trim before it would delete all the others.
    """

    __slots__ = ()


UNKNOWN_OFFSET: Final = UnknownOffset(-1)
