"""A backup's lease postpones the cleaner, but never for good."""

from quorumlog.node.raft_group.backup_leases import HOLD_S_MAX, LEASE_S, LEASES_MAX, REST_S, BackupLeases


class Leases(BackupLeases):
    def __init__(self):
        self.now_s = 0.0
        super().__init__(lambda: self.now_s)


def test_a_lease_ends_when_it_is_released_or_not_renewed():
    leases = Leases()
    assert not leases.is_held
    assert leases.renew(1)
    assert leases.renew(2)
    leases.release(1)
    assert leases.is_held
    leases.release(2)
    assert not leases.is_held
    assert leases.renew(3)
    leases.now_s += LEASE_S
    assert not leases.is_held


def test_backups_that_follow_each_other_leave_the_cleaner_its_rest():
    leases, held = Leases(), ""
    for second in range(int(2 * (HOLD_S_MAX + REST_S))):
        leases.now_s = second
        leases.release(second // 60 - 1)  # a new backup every minute
        assert leases.renew(second // 60) == leases.is_held
        held += "x" if leases.is_held else " "
    assert held == 2 * ("x" * int(HOLD_S_MAX) + " " * int(REST_S))


def test_the_number_of_leases_is_bounded():
    leases = Leases()
    assert sum(leases.renew(each) for each in range(2 * LEASES_MAX)) == LEASES_MAX
    assert leases.renew(0)


def test_a_long_backup_keeps_its_lease_with_an_alarm_but_admits_no_successor():
    leases = Leases()
    for second in range(0, int(3 * HOLD_S_MAX), 10):
        leases.now_s = second
        assert leases.renew(1, has_progressed=True)
        assert bool(leases.problems) == (second > HOLD_S_MAX)
    assert not leases.renew(2, has_progressed=True)
    leases.release(1)
    assert not leases.problems
    assert not leases.renew(1, has_progressed=True)
