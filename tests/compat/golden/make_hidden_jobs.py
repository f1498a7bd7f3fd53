"""Leaves delayed jobs in the hidden topics of feature level 7. make_release.py runs it with release 0.8.0.

    python make_hidden_jobs.py DIRECTORY

A job is due either within a minute, and so in every test, or in a century. Each has its value as its key.

    queue    topic   job
    mailer   mails   "done" is completed, "ready" and "redriven" are due, "failed" has had one attempt,
                     "soon" is due in a minute, "expired" too but lives for a second, "waits" for a century
    mailer   short   "outlasts" is due in a minute, and the topic retains its records for a second
    mailer   gone    "orphan" is due in a minute, and the topic is deleted. Dead letters go to `dead`
    careless gone    "stray": the same, in a queue without dead letters
    strict   mails   "terminated" was delayed, and is a dead letter
    unjoined mails   "first" is due in a minute, and no worker has ever joined the queue

`mails` itself has one record, "ordinary", which `mailer` and `strict` have completed.
"""

from __future__ import annotations

import sys
import time

import quorumlog
from quorumlog.client.queue import sender


def make(directory: str) -> None:
    sender.MAX_DELAY_MS = 2**62  # so that no test depends on the date
    with quorumlog.open(directory) as log:
        for name in ("mails", "gone", "dead"):
            log.create_topic(name)
        log.create_topic("short", retention="1s")

        def send(queue: str, topic: str, value: bytes, delay: str, expires: str | None = None) -> None:
            log.queue(topic, group=queue).send(value, key=value, delay=delay, expires=expires)

        with log.queue("mails", "short", "gone", group="mailer", dead_letters="dead") as mailer:
            log.append("mails", b"ordinary", key=b"ordinary")
            assert mailer.next_job().ack()
            send("mailer", "mails", b"done", "100ms")
            assert mailer.next_job().ack()
            send("mailer", "mails", b"failed", "100ms")
            assert mailer.next_job().nack(delay="1m")
            send("mailer", "mails", b"redriven", "100ms")
            assert mailer.next_job().term("no address")
        with log.queue("gone", group="careless") as careless:
            send("careless", "gone", b"done", "100ms")
            assert careless.next_job().ack()
        assert log.redrive_group("mailer") == 1
        with log.queue("mails", group="strict", dead_letters="dead") as strict:
            assert strict.next_job().ack()
            send("strict", "mails", b"terminated", "100ms")
            assert strict.next_job().term("no address")
        send("mailer", "mails", b"ready", "100ms")
        time.sleep(2)  # until it is in the lane of due jobs
        send("mailer", "mails", b"soon", "1m")
        send("mailer", "mails", b"expired", "1m", expires="1s")
        send("mailer", "mails", b"waits", "36500d")
        send("mailer", "short", b"outlasts", "1m")
        send("mailer", "gone", b"orphan", "1m")
        send("careless", "gone", b"stray", "1m")
        send("unjoined", "mails", b"first", "1m")
        log.delete_topic("gone")
        for queue in ("mailer", "careless", "strict", "unjoined"):
            log.configure_group(queue, expires_after_ms=0)


if __name__ == "__main__":
    make(sys.argv[1])
