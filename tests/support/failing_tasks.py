"""Makes supervised tasks fail. As a node's entry point, it fails one task of every duty."""

import asyncio
import sys

from quorumlog.proto import tasks


class Injected(Exception):
    """What no task expects."""


async def failing(work, trigger):
    """Run `work`, and raise in its place when the future `trigger` is done, or it has ended."""
    running = asyncio.ensure_future(work)
    try:
        await asyncio.wait([running, trigger], return_when=asyncio.FIRST_COMPLETED)
    finally:
        running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    raise Injected


def fail_each_duty_once():
    start, failed = tasks._start, set()

    async def run(duty, work):
        if duty in failed:
            await work
            return
        failed.add(duty)
        try:
            await failing(work, asyncio.ensure_future(asyncio.sleep(0.2)))
        except asyncio.CancelledError:  # its owner ended it first, so the next one fails
            failed.remove(duty)
            raise

    tasks._start = lambda duty, work: start(duty, run(duty, work))


if __name__ == "__main__":
    from quorumlog.node.__main__ import main

    fail_each_duty_once()
    sys.exit(main(sys.argv[1:]))
