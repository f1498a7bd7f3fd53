"""Compares and assigns whole columns of 64-bit numbers, without a Python step for each partition.

A column is read as one long integer, with a field of 64 bits for each partition. One subtraction then
compares all fields (SIMD within a register). The result is a *mask*: an integer whose fields have all bits
set for the chosen partitions, and none for the others. NumPy would do the same, but nodes do not need it.
"""

from __future__ import annotations

from array import array
from itertools import compress
from typing import Final, NewType

Mask = NewType("Mask", int)

_BITS: Final = 64
_BYTES: Final = 8


def packed(column: array[int]) -> int:
    """Return a column as one integer. Missing fields at its end count as zeros."""
    return int.from_bytes(column, "little")


class Masks:
    """Makes the masks for packed columns of up to `length` partitions."""

    __slots__ = "_ones", "_signs"

    def __init__(self, length: int) -> None:
        self._ones = packed(array("Q", [1]) * length)
        self._signs = self._ones << (_BITS - 1)

    def filled(self, value: int) -> int:
        """Return the packed column that has this value for every partition."""
        return self._ones * value

    def below(self, values: int, limits: int) -> Mask:
        """Choose the partitions whose value is less than their limit. Each limit must be below 2**63."""
        # With its highest bit set, a field cannot borrow from the next. It loses that bit if it is too small.
        differences = (values | self._signs) - limits
        signs = self._signs & (differences | values) ^ self._signs
        return Mask((signs << 1) - (signs >> (_BITS - 1)))

    def nonzero(self, values: int, among: Mask) -> Mask:
        """Choose those of the partitions `among` whose value is not 0."""
        return Mask(among ^ self.zero(values, among))

    def zero(self, values: int, among: Mask) -> Mask:
        """Choose those of the partitions `among` whose value is 0."""
        return Mask(among & self.below(values, self._ones))


def _length(mask: Mask) -> int:
    return mask.bit_length() // _BITS


def chosen(mask: Mask) -> list[int]:
    """Return the numbers of a mask's partitions, ascending."""
    length = _length(mask)
    return list(compress(range(length), mask.to_bytes(_BYTES * length, "little")[::_BYTES]))


def assign(column: array[int], mask: Mask, values: int) -> None:
    """Copy the packed `values` of a mask's partitions into a column, which grows as far as they need."""
    if mask:
        before = packed(column)
        after = before ^ (before ^ values) & mask
        length = max(len(column), _length(mask))
        column[:] = array("Q", after.to_bytes(_BYTES * length, "little"))
