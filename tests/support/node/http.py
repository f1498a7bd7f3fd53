"""Requests and traffic for the tests of a node's HTTP port."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from quorumlog.client import AsyncClient, Job
from quorumlog.node.observe import metrics
from tests.support.local_node import LocalNode
from tests.support.web import Answer, get


class Scrape:
    """One answer, parsed."""

    def __init__(self, text: str) -> None:
        self.families = list(text_string_to_metric_families(text))
        self.samples: list[Sample] = [sample for family in self.families for sample in family.samples]

    def value(self, name: str, **labels: str) -> float:
        (found,) = [s.value for s in self.samples if s.name == name and s.labels == labels]
        return found

    def labels(self, name: str, label: str) -> set[str]:
        return {sample.labels[label] for sample in self.samples if sample.name == name}


async def scrape(node: LocalNode) -> Scrape:
    answer = await get(node.node.http_address, "/metrics")
    assert answer.headers["content-type"] == metrics.CONTENT_TYPE
    return Scrape(answer.text)


async def ask(node: LocalNode, path: str) -> Any:
    return (await get(node.node.http_address, path)).json


async def work_on(client: AsyncClient, topic: str, handle: Callable[[Job[bytes, bytes]], None]) -> None:
    """Have a queue's only worker take what there is."""

    async def work(job: Job[bytes, bytes]) -> None:
        handle(job)

    async with client.queue(topic, group="mailer", idle_ms=300, max_attempts=2, dead_letters=topic) as queue:
        await queue.run(work)


async def step(node: LocalNode, path: str = "", **asked: object) -> Answer:
    return await get(node.node.http_address, f"/topics/users/records{path}?{urlencode(asked)}")


async def search(node: LocalNode, **asked: object) -> list[dict[str, Any]]:
    found = []
    while True:
        answer = await step(node, **asked)
        assert answer.status == 200, answer.text
        found += answer.json["records"]
        if answer.json["cursor"] is None:
            return found
        assert asked.get("cursor") != answer.json["cursor"], "each step moves on"
        asked["cursor"] = answer.json["cursor"]
