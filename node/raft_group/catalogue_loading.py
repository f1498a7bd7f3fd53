"""Loads new files into the catalogue in the background, so that no request has to wait for that."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from quorumlog.node.raft_group.reader import Reader
from quorumlog.node.raft_group.yield_budget import yield_now
from quorumlog.storage.archive.archived_topic import ArchivedTopic
from quorumlog.storage.errors import StorageError
from quorumlog.storage.offset_index_set import OffsetIndexSet

_PAUSE_S: Final = 1.0


async def keep_catalogue_loaded(reader: Reader, offset_indexes: OffsetIndexSet) -> None:
    """Load new files into the catalogue until cancelled, so that no request has to wait for that."""
    archive, loaded = offset_indexes.archive, dict[int, ArchivedTopic]()

    def load_topic(topic_id: int) -> None:
        if topic_id in archive.topics:
            archive.files_of(topic_id)

    while True:
        await asyncio.sleep(_PAUSE_S)
        with suppress(StorageError):  # for example no free descriptor: the next round continues
            await reader.look_up(offset_indexes.load_catalogue)
            if loaded != archive.topics:
                topics = dict(archive.topics)
                for topic_id in [each for each in topics if topics[each] is not loaded.get(each)]:
                    await reader.look_up(partial(load_topic, topic_id))
                    await yield_now()
                loaded = topics
