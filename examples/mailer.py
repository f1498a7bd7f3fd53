"""A mail queue: workers deliver mails, retry failures, and send reminders when they are due.

    python mailer.py send ada@example.org "Welcome"
    python mailer.py send ada@example.org "How do you like it?" --delay 3d
    python mailer.py work mails/          # each mail becomes a file there
    python mailer.py dead                 # mails that no attempt could deliver

Start as many workers as you like. A mail becomes a dead letter after five attempts, in about three minutes,
or immediately if its address is invalid.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from pathlib import Path

from quorumlog.client import Client, Job, JsonDeserializer, QuorumlogError

TOPIC, DEAD, GROUP = "mails", "mails.dead", "mailer"


def send(client: Client, address: str, text: str, delay: str | None) -> None:
    """Queue a mail."""
    mail = json.dumps({"to": address, "text": text}).encode()
    client.queue(TOPIC, group=GROUP, dead_letters=DEAD).send(mail, delay=delay)


def work(client: Client, directory: Path, idle_ms: int | None) -> None:
    """Deliver mails, ten at a time."""

    def deliver(job: Job[bytes, dict[str, str]]) -> None:
        assert job.value is not None
        address = job.value["to"]
        if "@" not in address:
            job.term(f"{address!r} is no address")
            return
        # If this process is killed before the acknowledgement, the mail is redelivered with the same id.
        mail = directory / f"{job.id}.txt"
        mail.write_text(f"To: {address}\n\n{job.value['text']}\n")  # an exception causes a retry

    with client.queue(
        TOPIC,
        group=GROUP,
        concurrency=10,
        dead_letters=DEAD,
        idle_ms=idle_ms,
        value_deserializer=JsonDeserializer(),
    ) as queue:
        queue.run(deliver)


def dead(client: Client) -> None:
    """Print the dead letters."""
    for letter in client.peek_group(GROUP, "dead", max_records=100):
        why = dict(letter.record.headers)["quorumlog-dead-reason"].decode()
        print(f"{json.loads(letter.record.value or b'')['to']}: {why}")


def main() -> int:
    """Run one command."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--servers", default=os.environ.get("QUORUMLOG_SERVERS") or "localhost:9650")
    commands = parser.add_subparsers(dest="command", required=True)
    sending = commands.add_parser("send")
    sending.add_argument("address")
    sending.add_argument("text")
    sending.add_argument("--delay", help="such as 90s, 2h or 3d")
    working = commands.add_parser("work")
    working.add_argument("directory", type=Path)
    working.add_argument("--idle", type=int, metavar="MS", help="exit after this long without a mail")
    commands.add_parser("dead")
    given = parser.parse_args()
    try:
        with Client(given.servers) as client:
            for topic in (TOPIC, DEAD):
                client.ensure_topic(topic)
            if given.command == "send":
                send(client, given.address, given.text, given.delay)
            elif given.command == "work":
                given.directory.mkdir(exist_ok=True)
                work(client, given.directory, given.idle)
            else:
                dead(client)
    except QuorumlogError as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
