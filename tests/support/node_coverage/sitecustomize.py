"""Under `make coverage`, a node saves its data periodically: most tests end it with SIGKILL."""

import sys
import threading
import time


def _save_periodically(measurement):
    while True:
        time.sleep(1)
        measurement.get_data()


if "coverage" in sys.modules and {"quorumlog.node", "quorumlog.testing.node", "serve"} & set(sys.orig_argv):
    threading.Thread(
        target=_save_periodically, args=[sys.modules["coverage"].Coverage.current()], daemon=True
    ).start()
