"""A produce stream without a transport, so that a test decides which requests arrive together."""

import asyncio

from quorumlog.node.requests.call import ANYONE
from quorumlog.node.requests.outcomes import Writes


class ScriptedStream:
    """Implements StreamCall and ListenerCall. A request of None ends it, and an exception is raised."""

    caller = ANYONE
    may_forward = True

    def __init__(self, *requests, owner="script"):
        self.owner = owner
        self.writes = Writes()
        self.unread = asyncio.Queue()
        self.responses = []
        self.refused = None
        self.send(*requests)

    def send(self, *requests):
        for each in requests:
            self.unread.put_nowait(each.SerializeToString() if hasattr(each, "SerializeToString") else each)

    async def run(self, node, method):
        """Return the reason with which the stream ends, or "OK"."""
        await node.node.services.runner.run(method, b"", self)
        return self.refused.reason.value if self.refused else "OK"

    async def read(self):
        if isinstance(request := await self.unread.get(), Exception):
            raise request
        return request

    async def write(self, message):
        self.responses.append(message)

    async def refuse(self, refused):
        self.refused = refused

    def time_left_s(self, default_s):
        return default_s

    async def accept(self, *_):
        pass

    def admit(self, *_):
        pass

    respond = accept
    close = offer_to = admit
