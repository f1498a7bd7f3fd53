"""Programs that read with quorumlog's own client what Kafka clients wrote."""

from __future__ import annotations

from pathlib import Path

from tests.support.waiting import UNIT_S

WAIT_S = 20 * UNIT_S
COMMAND = "-c", "import sys; from quorumlog.command.main import main; sys.exit(main(sys.argv[1:]))"
PROGRAM = str(Path(__file__).with_name("native_program.py"))
