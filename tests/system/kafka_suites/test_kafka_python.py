"""kafka-python's own integration tests, from its sdist. Those for SSL and SASL start Kafka itself."""

import os
import subprocess
import sys
from xml.etree import ElementTree

from quorumlog.local.addresses import free_ports
from tests.system.kafka_suites.downloads import kafka_python_source, on_request

pytestmark = on_request

NOT_SERVED = {
    "test_create_describe_delete_acls",
    "test_elect_leaders",
    "test_alter_replica_log_dirs",
    "test_alter_partition_reassignments",
}
PASSING_MIN = 49
# The sdist lacks the module that starts brokers. With an external broker, nothing has to be started.
SERVICE = """
class ExternalService:
    def __init__(self, *arguments): pass
    def __getattr__(self, name): return lambda *arguments, **named: True
SpawnedService = None
"""


def test_all_that_apply_pass(start_cluster, tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    like_its_broker = {"kafka.auto_create_topics": True, "kafka.default_partitions": 4}
    start_cluster(1, {"kafka.listen": address, **like_its_broker})
    source, report = kafka_python_source(), tmp_path / "report.xml"
    (source / "test" / "__init__.py").touch()
    (source / "test" / "service.py").write_text(SERVICE)
    files = [f"test/integration/test_{area}_integration.py" for area in ("admin", "consumer", "producer")]
    broker = {"KAFKA_URI": f"kafka://{address}", "KAFKA_VERSION": "4.3.0"}
    subprocess.run(
        [sys.executable, "-m", "pytest", "--timeout=60", f"--junitxml={report}", "--tb=short", "-rs", *files],
        env=os.environ | broker | {"KAFKA_ROOT": str(tmp_path)},
        cwd=source,
    )
    cases = list(ElementTree.parse(report).iter("testcase"))
    failed = {each.get("name") for each in cases if {"failure", "error"} & {part.tag for part in each}}
    assert failed == NOT_SERVED
    assert sum(each.find("skipped") is None for each in cases) - len(failed) >= PASSING_MIN
