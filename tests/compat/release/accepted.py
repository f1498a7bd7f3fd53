"""The accepted differences from the last release. Any other fails the tests.

Each table maps a regular expression for whole lines of a comparison to the words with which the changelog
announces that change under "Action required".
"""

import re
from collections.abc import Iterable, Mapping

INTERNAL = ""  # no program notices it

PYTHON_API = {
    r".*\.consumer: the default of strict was False, is True": "`strict=False`",
    r".*\.producer: the default of exit_flush_ms was 5000, is None": "`exit_flush_ms=5000`",
    r".*\bPendingRecords?(: is gone)?": "`PendingRecord`",
    r".*\bTicket(: is gone)?": "`Ticket`",
    r".*\.set_sync_policy: is gone": "set_sync_policy(",
    r".*\.assign: (parameter places|the default of partitions was None,) is gone": "assign(places=",
    r".*Metadata\.raft_index: is gone": "`raft_index`",
    r".*\.Token\.(__int__|of_index): is gone": "`int(token)`",
    r".*\.Tls\.credentials: is gone": "`Tls.credentials()`",
    r"quorumlog\.client\.errors: is gone": "`quorumlog.client.errors`",
    r".*\.AsyncJob: parameter (attempt is gone|held is new and required)": INTERNAL,  # only a queue makes one
}
PROTOS = {
    r".*\.FailedRecord\.delay_ms: was uint32 .*, is uint64 .*": INTERNAL,  # it has 32 bits below level 8
    r".*\.ConsumeRecordsRequest\.partition: .*, is optional uint32 .*": "Generate your stubs again",
    r".*\.(Log\.Consume|ConsumeRequest)\b.*, is gone": "`Log/Consume`",
    r".*\.(ProduceResult|(OpenProducer|Topic|Members)Response)\.raft_index: .*, is gone": "`raft_index`",
    r".*\.(Fetch|ListOffsets|ListTopics)Response\.applied_index: .*, is gone": "`applied_index`",
    r".*Request\.min_raft_index: .*, is gone": "`min_raft_index`",
    r".*\.(Cluster\.SetSyncPolicy|SetSyncPolicy(Request|Response))\b.*, is gone": "`Cluster/SetSyncPolicy`",
    r".*\.Hello\.client_address: .*, is gone": INTERNAL,  # the last release reads `listeners` first
}
OUTPUT = {r"produce .*: \.raft_index is gone": "`produce -o json`"}
# The node used to warn of these configurations, and now refuses them.
EVENTS = {
    r"listener\.(tls_is_off|without_tls|sasl_without_tls)_.*": "Without TLS, a node refuses to listen",
}


def check(differences: Iterable[str], accepted: Mapping[str, str]) -> None:
    """Fail unless each difference is accepted, and each accepted one occurs."""
    lines = sorted(differences)
    found = [line for line in lines if not any(re.fullmatch(each, line) for each in accepted)]
    assert not found, "\n".join(found)
    unused = [each for each in accepted if not any(re.fullmatch(each, line) for line in lines)]
    assert not unused, f"remove these from the accepted differences: {unused}"
