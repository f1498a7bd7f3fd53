"""kafka-python's own integration tests, from its sdist. Those for SSL and SASL start Kafka itself."""

import os
import subprocess
import sys
from xml.etree import ElementTree

from tests.kafka.suites.downloads import kafka_python_source, on_request

pytestmark = on_request

NOT_SERVED = {
    "test_create_describe_delete_acls",
    "test_elect_leaders",
    "test_alter_replica_log_dirs",
    "test_alter_partition_reassignments",
    "test_transactional_producer_messages",
    "test_transactional_producer_offsets",
}
PASSING_MIN = 47
# The sdist lacks the module that starts brokers. With an external broker, nothing has to be started.
SERVICE = """
class ExternalService:
    def __init__(self, *arguments): pass
    def __getattr__(self, name): return lambda *arguments, **named: True
SpawnedService = None
"""


def test_all_that_apply_pass(quorumlog_kafka, tmp_path):
    source, report = kafka_python_source(), tmp_path / "report.xml"
    (source / "test" / "__init__.py").touch()
    (source / "test" / "service.py").write_text(SERVICE)
    files = [f"test/integration/test_{area}_integration.py" for area in ("admin", "consumer", "producer")]
    broker = {"KAFKA_URI": f"kafka://{quorumlog_kafka.bootstrap_servers}", "KAFKA_VERSION": "4.3.0"}
    subprocess.run(
        [sys.executable, "-m", "pytest", "--timeout=60", f"--junitxml={report}", "--tb=short", *files],
        env=os.environ | broker | {"KAFKA_ROOT": str(tmp_path)},
        cwd=source,
    )
    cases = list(ElementTree.parse(report).iter("testcase"))
    failed = {each.get("name") for each in cases if {"failure", "error"} & {part.tag for part in each}}
    assert failed == NOT_SERVED
    assert sum(each.find("skipped") is None for each in cases) - len(failed) >= PASSING_MIN
