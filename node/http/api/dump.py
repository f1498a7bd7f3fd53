"""Streams a topic up to its current end as JSON Lines: each line is a response, as for a single read."""

from __future__ import annotations

from typing import Final

from quorumlog.node.http.api.call import JsonCall
from quorumlog.node.http.api.errors import error_json
from quorumlog.node.machine.result import Refused

MEDIA_TYPE: Final = "application/x-ndjson"


class DumpCall(JsonCall):
    """A call of Records/ConsumeStream with `until_end`. Only a complete dump ends with `caught_up`."""

    async def write(self, message: bytes) -> None:
        line = await self.page_json(message)
        del message  # a slow reader holds only the bytes that the response budget counts
        if not self.exchange.has_begun:  # the headers wait, so that a refusal gets its status code
            await self.begin_stream(MEDIA_TYPE)
        await self.exchange.write(line)

    async def refuse(self, refused: Refused) -> None:
        if self.exchange.has_begun:
            await self.cut_short(error_json(refused) + b"\n")
        else:
            await super().refuse(refused)
