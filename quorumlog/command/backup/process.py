"""Runs quorumlog.backup as a child process, so that the CLI does not import the server."""

from __future__ import annotations

import json
import subprocess
import time
from typing import Any

from quorumlog.command.terminal.output import format_size, print_stderr
from quorumlog.command.terminal.progress import LINE_EVERY_S, wants_progress
from quorumlog.proto.child import python_child

END_S = 10.0


class BackupFailed(Exception):
    """A backup job failed; the message gives the reason."""


def run_job(**job: Any) -> Any:
    """Run a backup or restore in a child process, print progress, return the result. Raises BackupFailed."""
    child = python_child("quorumlog.backup")
    # A new session: Ctrl-C reaches only this process, which stops the child without a traceback.
    process = subprocess.Popen(
        child.command,
        env=child.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        process.stdin.write(json.dumps(job) + "\n")
        process.stdin.close()
        shown_s = time.monotonic()
        for line in process.stdout:
            said = json.loads(line)
            if "error" in said:
                raise BackupFailed(said["error"] + (f"\n{said['hint']}" if said["hint"] else ""))
            if "result" in said:
                return said["result"]
            if "warning" in said:
                print_stderr(f"warning: {said['warning']}")
            elif wants_progress() and time.monotonic() - shown_s >= LINE_EVERY_S:
                shown_s = time.monotonic()
                print_stderr(
                    f"{format_size(said['done'])} so far" + (f", {said['topic']}" if said["topic"] else "")
                )
        raise BackupFailed("the backup process exited without a result")
    finally:
        process.terminate()  # it removes its temporary files
        try:
            process.wait(END_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        process.stdout.close()
