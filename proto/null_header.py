"""The value of a header that a Kafka producer wrote as null.

Native readers get it as empty bytes. It keeps its identity, so a record that is read and written again, as by
`quorumlog copy`, has a null value for Kafka consumers too.
"""

from __future__ import annotations

from typing import Final


class _NullHeaderValue(bytes):
    __slots__ = ()

    def __reduce__(self) -> str:
        return "NULL_HEADER_VALUE"  # so that a copy, or a pickled one, is the same object


NULL_HEADER_VALUE: Final[bytes] = _NullHeaderValue()
