"""The planted bugs in code that reads the data of earlier releases. Each removes one branch.

The state machine's questions for a feature are found in its source, so a new one gets its mutants by itself.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from tests.explore.mutants.mutant import Mutant

_ROOT: Final = Path(__file__).resolve().parents[3]
_UNSEEN: Final = {"runs": "the simulation has no data of earlier releases"}
_STATES: Final = "tests/compat/golden/test_states.py"
_RELEASES: Final = "tests/compat/golden/test_releases.py"
_GOLDEN: Final = "tests/compat/golden/test_golden.py"
_CLAIMS: Final = f"{_GOLDEN}::test_a_claim_is_replaced_by_a_manifest_and_no_object_is_lost"
_IDS: Final = "tests/compat/golden/test_cluster_id.py"
_MACHINE: Final = ("--tier=quick", "--tier=slow", _STATES, "tests/unit/machine")


def _functions(node: ast.Module | ast.ClassDef, scope: str = "") -> Iterator[tuple[str, ast.AST]]:
    for child in node.body:
        if isinstance(child, ast.ClassDef):
            yield from _functions(child, f"{scope}{child.name}.")
        elif isinstance(child, ast.FunctionDef):
            yield scope + child.name, child


def _feature_mutants(file: Path) -> Iterator[Mutant]:
    """Yield two mutants for each `has(FEATURE)` and `FEATURE.is_in(level)`: always true, and never."""
    source, path = file.read_text("utf-8"), file.relative_to(_ROOT).as_posix()
    for function, body in _functions(ast.parse(source)) if "Feature" in source else ():
        calls = (each for each in ast.walk(body) if isinstance(each, ast.Call))
        for call in (each for each in calls if getattr(each.func, "attr", "") in ("has", "is_in")):
            text = ast.get_source_segment(source, call)
            if "feature" in text.lower() and text != "self._level.has(feature)":
                feature = ast.unparse(call.args[0] if call.func.attr == "has" else call.func.value)
                name = f"{function}-{feature.removeprefix('Feature.').partition('[')[0]}"
                name += "-before" * text.endswith(".is_in(before)")
                for after, when in (("True", "always"), ("False", "never")):
                    yield Mutant(f"{name}-{when}", path, function, text, after, _MACHINE, unseen=_UNSEEN)


def _removal(name: str, place: str, before: str, after: str, *tests: str) -> Mutant:
    path, function = place.split()
    return Mutant(name, path, function, before, after, tests, unseen=_UNSEEN)


REPLAY: Final[Sequence[Mutant]] = (
    *(each for file in sorted((_ROOT / "node" / "machine").rglob("*.py")) for each in _feature_mutants(file)),
    _removal(
        "no-level-in-an-entry",
        "node/machine/feature_level.py FeatureLevel.begin",
        "level or 1",
        "self.newest",
        *_MACHINE,
    ),
    _removal(
        "a-raise-that-no-part-hears-of",
        "node/machine/feature_level.py FeatureLevel._apply",
        "part.raise_level(before)",
        "pass",
        *_MACHINE,
    ),
    _removal(
        "no-epochs-for-earlier-assignments",
        "node/machine/group/incremental.py _set_assignment_epochs",
        "if not ownership.assignment_epoch(partition):",
        "if False:",
        *_MACHINE,
    ),
    _removal(
        "ids-after-an-old-restore-start-low",
        "node/machine/producer/ids.py ProducerIds.allocate",
        " or self._old_restore_start",
        "",
        "tests/unit/machine/test_producer_ids.py",
    ),
    _removal(
        "an-old-restore-fences-no-id",
        "node/machine/producer/ids.py ProducerIds.predates_old_restore",
        "return not self._first and",
        "return False and",
        "tests/unit/machine/test_producer_ids.py",
    ),
    _removal(
        "an-old-size-limit-counts-indexes",
        "node/cleaner/survey.py Survey.collect",
        " and not limits.omits_indexes",
        "",
        f"{_RELEASES}::test_an_upgrade_keeps_the_meaning_of_the_size_limit",
    ),
    _removal(
        "verify-knows-no-first-snapshots",
        "node/verify.py _Replay._replay",
        "if inherited is not None:",
        "if False:",
        f"{_RELEASES}::test_an_embedded_log_opens",
    ),
    _removal(
        "verify-knows-no-first-offset-indexes",
        "node/verify.py _Replay._replay",
        ", as_of_first_release(replayed)",
        ",",
        f"{_RELEASES}::test_an_embedded_log_opens",
    ),
    _removal(
        "verify-knows-no-snapshot-at-every-roll",
        "node/verify.py _Replay._replay",
        "sealable.snapshot() or machine.snapshot()",
        'sealable.snapshot() or b""',
        "tests/unit/node/test_verify.py",
        f"{_RELEASES}::test_an_embedded_log_opens",
    ),
    _removal(
        "verify-knows-one-snapshot-schedule",
        "node/verify.py _Replay._replay",
        "is_before_snapshot ^= True",
        "is_before_snapshot ^= False",
        "tests/unit/node/test_verify.py",
        _IDS,
    ),
    _removal(
        "a-missing-cluster-id-stays-missing",
        "node/service/upgrade.py UpgradeService._lacks_birth_id",
        "return bool(",
        "return False and bool(",
        _IDS,
    ),
    _removal(
        "a-cluster-id-not-from-the-log",
        "node/service/upgrade.py UpgradeService._birth_id",
        "if group.log.first_index == 1:",
        "if False:",
        _IDS,
    ),
    _removal(  # noticed only if n1, which lacks the id, wins the first election
        "a-cluster-id-not-from-a-follower",
        "node/service/upgrade.py UpgradeService._birth_id",
        "return known",
        "pass",
        _IDS,
    ),
    _removal(
        "any-topic-of-that-name-is-the-audit-topic",
        "node/machine/reserved_topics.py is_audit_topic",
        " and topic.settings.retention_bytes > 0",
        "",
        "tests/unit/node/test_reserved_topics.py",
    ),
    _removal(
        "any-topic-of-that-name-holds-delayed-jobs",
        "proto/delays.py queue_of",
        " or partitions != PARTITIONS",
        "",
        "tests/unit/node/test_reserved_topics.py",
    ),
    _removal(
        "no-manifest-of-version-1",
        "storage/format/manifest.py Manifest.decode",
        "len(data) == MANIFEST_1.size + SUM.size",
        "False",
        _GOLDEN,
    ),
    _removal(
        "a-lost-gap-shows-its-records",
        "storage/offset_index_set.py OffsetIndexSet._first_readable_base",
        "else archived.next_base",
        "else 0",
        f"{_RELEASES}::test_a_lost_gap_is_skipped_by_backups_and_reads",
    ),
    _removal(
        "a-lost-gap-stops-a-backup",
        "quorumlog/backup/directory_reader.py DirectoryReader._after_lost_gap",
        "return max(offset, offset_indexes.first_logged_offset(*place.key))",
        "pass",
        f"{_RELEASES}::test_a_lost_gap_is_skipped_by_backups_and_reads",
    ),
    _removal(
        "no-backup-of-format-1",
        "quorumlog/backup/index.py Backup.from_json",
        "(1, FORMAT,",
        "(FORMAT,",
        "tests/unit/backup/test_restorable.py::test_an_index_without_a_checksum_cannot_hide_records",
    ),
    _removal(
        "no-backup-of-format-2",
        "quorumlog/backup/index.py Backup.from_json",
        " FORMAT,",
        "",
        f"{_RELEASES}::test_a_backup_opens_and_restores",
    ),
    _removal(
        "a-claim-stays-for-ever",
        "node/tiering/custody.py Custody._remove_claims",
        "await self.keeper.erase(name)",
        "pass",
        _CLAIMS,
    ),
    _removal(
        "no-cursor-without-a-checksum",
        "node/service/records/cursor.py Cursor.parse",
        "if checksum and checksum != _checksum(text.removeprefix(checksum)):",
        "if not checksum or checksum != _checksum(text.removeprefix(checksum)):",
        "tests/unit/node/test_cursors.py::test_released_event_ids_are_cursors_and_events_keep_that_form",
    ),
    _removal(
        "no-inverted-checksum-of-a-chain",
        "node/service/records/sequencing.py Sequences.first_result",
        " checksum ^ _INVERTED",
        "",
        "tests/unit/node/test_record_streams.py::test_a_retry_of_a_groups_last_request_gets_its_own_positions",
    ),
)
