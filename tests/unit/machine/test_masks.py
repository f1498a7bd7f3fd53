"""Operations on whole columns give the same results as a loop over their partitions."""

import random
from array import array

import pytest

from quorumlog.node.machine.group.masks import Masks, assign, chosen, packed

LIMITS = 0, 1, 2, 255, 256, 2**32, 2**63 - 1
VALUES = *LIMITS, 2**63, 2**63 + 1, 2**64 - 1


def column(rng, length, among):
    return array("Q", rng.choices(among, k=length))


@pytest.mark.parametrize("length", [1, 2, 3, 15, 1_000])
def test_masks_choose_and_assign_as_a_loop_does(length):
    rng, masks = random.Random(length), Masks(length)
    for _ in range(100):
        values, limits = column(rng, length, VALUES), column(rng, length, LIMITS)
        below = masks.below(packed(values), packed(limits))
        numbers = [each for each in range(length) if values[each] < limits[each]]
        assert chosen(below) == numbers
        assert chosen(masks.zero(packed(values), below)) == [each for each in numbers if not values[each]]
        assert chosen(masks.nonzero(packed(values), below)) == [each for each in numbers if values[each]]

        target, source = column(rng, rng.randint(0, length), VALUES), column(rng, length, VALUES)
        expected = target.tolist()
        for number in numbers:
            expected += [0] * (number + 1 - len(expected))
            expected[number] = source[number]
        assign(target, below, packed(source))
        assert target.tolist() == expected


def test_a_filled_column_has_the_value_in_every_partition():
    assert Masks(3).filled(2**64 - 1) == packed(array("Q", [2**64 - 1] * 3))
