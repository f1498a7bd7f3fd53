"""The status page in a real browser, at two widths; and that nothing from the log is more than text there.

These tests are skipped without Chromium. They leave screenshots, `*.png`, in their temporary directories.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.http.search import scan
from quorumlog.node.machine.bucket import Bucket
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.status import PeerState
from tests.support.browser import Browser, Page
from tests.support.local_node import LocalNode, batch_of
from tests.support.node.fixtures import StartNode
from tests.support.waiting import eventually

SIZES = [(1280, 900), (390, 844)]
NASTY = "<img src=x onerror=\"document.title='stolen'\"><script>document.title='stolen'</script>"


@pytest.fixture
async def pair(start_node: StartNode) -> tuple[LocalNode, LocalNode]:
    """A leader and a follower, with a topic that holds all kinds of records."""
    leader = await start_node("n1", http__listen="127.0.0.1:0")
    follower = await start_node("n2", leads=False, http__listen="127.0.0.1:0")
    follower.follow(leader)
    await leader.create("orders", 2)
    await leader.create("a.topic.with.a.very.long.name-" + "x" * 200)
    records = [
        Record(NASTY.encode(), NASTY.encode(), ((NASTY, NASTY.encode()),)),
        Record(bytes(range(200)), b"binary"),
        Record(None, b"gone"),
        Record("ein Kaffee für Tisch 7 ☕".encode(), b"table-7"),
    ]
    header, body = encode_batch(records)
    await leader.produce(service_pb2.TopicBatch(topic="orders", header=header, body=body))
    return leader, follower


class Tab:
    """A page, driven from a thread: the nodes need the loop."""

    def __init__(self, page: Page, folder: Path) -> None:
        self.page = page
        self._folder = folder

    async def ask(self, expression: str) -> Any:
        return await asyncio.to_thread(self.page.ask, expression)

    async def shows(self, *texts: str) -> None:
        for text in texts:
            await asyncio.to_thread(self.page.wait_for, text)

    async def click(self, selector: str, text: str = "") -> None:
        found = f"[...document.querySelectorAll({selector!r})].find(e => e.textContent.includes({text!r}))"
        clicks = f"(e => (e?.click(), Boolean(e)))({found})"
        await asyncio.to_thread(eventually, lambda: self.page.ask(clicks), f"{selector} says {text!r}", 20)

    async def fill(self, selector: str, text: str) -> None:
        field = f"document.querySelector({selector!r})"
        await self.ask(f"{field}.value = {text!r}; {field}.dispatchEvent(new Event('input'))")

    async def count(self, selector: str) -> int:
        return int(await self.ask(f"document.querySelectorAll({selector!r}).length"))

    async def is_sound(self, name: str) -> None:
        """It fits the screen, has no markup from the log, and the console is silent."""
        assert await self.ask("document.documentElement.scrollWidth <= document.documentElement.clientWidth")
        assert await self.count("main img, main script") == 0
        assert self.page.problems() == []
        await asyncio.to_thread(self.page.shot, self._folder / f"{name}.png")


Visit = Callable[..., Awaitable[Tab]]


@pytest.fixture
def visit(browser: Browser, tmp_path: Path) -> Iterator[Visit]:
    pages: list[Page] = []

    async def open_tab(node: LocalNode, at: str = "", size: tuple[int, int] = SIZES[0]) -> Tab:
        pages.append(await asyncio.to_thread(browser.page, *size, dark=size[0] < 600))
        await asyncio.to_thread(pages[-1].go, f"http://{node.node.http_address}/{at}")
        return Tab(pages[-1], tmp_path)

    yield open_tab
    for page in pages:
        page.close()


@pytest.mark.parametrize("size", SIZES, ids=["desk", "phone"])
async def test_every_view(visit: Visit, pair: tuple[LocalNode, LocalNode], size: tuple[int, int]) -> None:
    leader, _ = pair
    async with AsyncClient(leader.address) as client:
        await client.commit_offsets(NASTY, {("orders", 0): 1})
    tab = await visit(leader, size=size)
    await tab.shows("healthy", "/ test", "orders", NASTY, "n1 became leader in term 2", "Mean latency")
    assert await tab.ask("document.documentElement.dataset.theme") == ("dark" if size[0] < 600 else "light")
    await tab.is_sound("overview")
    await tab.click("td a", "orders")
    await tab.shows("ein Kaffee für Tisch 7 ☕", "tombstone", "00 01 02 03", "retention_ms")
    if size == SIZES[0]:
        await tab.shows("Partition / offset")
    await tab.click("summary", "<img")
    await tab.shows(f"Header {NASTY}")
    await tab.is_sound("topic")
    await tab.click("nav a", "Groups")
    await tab.shows("1\N{EN DASH}1 of 1")
    await tab.click("td a", "<img")
    await tab.shows("No consumer is connected", "orders / 0")
    await tab.is_sound("group")
    await tab.click("nav a", "Events")
    await tab.shows("n1 started")
    await tab.is_sound("events")
    assert await tab.ask("document.title") == "test · quorumlog"
    assert await tab.ask("try { document.body.innerHTML = '<b>' } catch (e) { e.name }") == "TypeError"


async def test_a_search_takes_many_steps_and_decodes_its_match(
    visit: Visit, pair: tuple[LocalNode, LocalNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scan, "SCAN_S", 0.0)
    leader, _ = pair
    await leader.produce(batch_of("orders", [b'{"id":9007199254740993,"total":%d}' % n for n in range(3)]))
    tab = await visit(leader, "#topic=orders&json=total>")
    await tab.shows("json: expected conditions like")
    await tab.fill("[name=json]", "total > 1")
    await tab.click("button", "Search")
    await tab.shows("1 match in 7 records · reached the end")
    assert await tab.ask("location.hash") == "#topic=orders&json=total%20%3E%201"
    await tab.click("summary")
    await tab.shows('{\n  "id": 9007199254740993,\n  "total": 2\n}')
    await tab.click("button", "Hex")
    await tab.shows("0000  7b 22 69 64")


@pytest.mark.parametrize("size", SIZES, ids=["desk", "phone"])
async def test_only_a_tiered_topic_shows_where_its_records_are(
    visit: Visit, pair: tuple[LocalNode, LocalNode], size: tuple[int, int]
) -> None:
    leader, _ = pair
    tab = await visit(leader, "#topic=orders", size)
    await tab.shows("max_record_bytes")
    text = (await tab.ask("document.body.innerText")).lower()
    assert not any(word in text for word in ("remote", "backlog", "local_retention"))
    leader.raft_group.machine.parts[Bucket].url = "s3://unused"  # no file is due, so no request is made
    async with AsyncClient(leader.address) as client:
        await client.alter_topic("orders", local_retention_bytes="5MiB")
    await tab.shows("local_retention_bytes", "5 MiB", "Local", "Remote", "Upload backlog")
    await tab.is_sound("tiered")


async def test_an_alarm_with_a_long_url_fits_a_phone(visit: Visit, pair: tuple[LocalNode, LocalNode]) -> None:
    leader, _ = pair
    leader.raft_group.consensus.set_alarm(f"{Alarm.OBJECT_DAMAGED} s3://bucket/{'x' * 120}", "it is missing")
    tab = await visit(leader, size=SIZES[1])
    await tab.shows("OBJECT_DAMAGED s3://bucket/")
    await tab.is_sound("alarm")


@pytest.mark.quick
async def test_a_click_follows_a_topic(visit: Visit, pair: tuple[LocalNode, LocalNode]) -> None:
    leader, follower = pair
    tab = await visit(follower, "#topic=orders")
    await tab.click("button", "Follow live")
    await tab.shows("Following")
    await leader.produce(batch_of("orders", [b"a new record"], partition=1))
    await tab.click("summary", "a new record")
    await tab.shows("Paused", "partition 1, offset 0")
    assert tab.page.problems() == []


async def test_a_long_list_is_paged_sorted_and_filtered(
    visit: Visit, pair: tuple[LocalNode, LocalNode]
) -> None:
    leader, _ = pair
    for number in range(58):
        await leader.create(f"many-{number:02}")
    tab = await visit(leader, "#topics")
    await tab.shows("50 of 60")
    assert await tab.count("tbody tr") == 50
    await tab.click("a", "Next")
    await tab.shows("60 of 60")
    await tab.click("th a", "Records")
    await tab.shows("50 of 60")
    assert await tab.ask("document.querySelector('td').textContent") == "orders"
    await tab.fill("input", "MANY-5")
    await tab.shows("8 of 8", "many-57")


async def test_a_paused_queue_without_a_worker(visit: Visit, pair: tuple[LocalNode, LocalNode]) -> None:
    leader, _ = pair
    async with AsyncClient(leader.address) as client:
        await client.queue("orders", group="mailer").send(b"later", delay="1h")
        await client.pause_group("mailer", reason="maintenance")
        described = await client.describe_group("mailer")
    assert described.queue is not None
    assert (described.queue.delayed, described.partitions) == (None, ())
    tab = await visit(leader, "#group=mailer")
    await tab.shows("This queue is paused: maintenance", "Delayed\nunknown", "Ready\nunknown", "Kind\nqueue")
    await tab.is_sound("queue")


async def test_a_queue_shows_who_has_a_job_and_why_one_is_dead(visit, pair):
    leader, _ = pair
    async with AsyncClient(leader.address, client_id="ada") as client:
        await client.create_topic("mails")
        await client.create_topic("failed")
        async with client.queue("mails", group="sender", dead_letters="failed") as queue:
            for key in (b"redriven", b"dead"):
                await queue.send(b"mail", key)
                await (await queue.next_job()).term("no address")
            await client.redrive_group("sender", key=b"redriven")
            await queue.next_job()
            tab = await visit(leader, "#group=sender")
            await tab.shows("Jobs in flight", "mails / 0 at 0\tada@", "failed / 0 at 1\tdead\tno address")
            assert "failed / 0 at 0" not in await tab.ask("document.body.innerText")
            await tab.is_sound("jobs")


async def test_a_queue_with_dead_letters_suggests_redrive(visit, pair):
    leader, _ = pair
    async with AsyncClient(leader.address) as client:
        await client.create_topic("mails")
        await client.create_topic("failed")
        async with client.queue("mails", group="sender", dead_letters="failed") as queue:
            await queue.send(b"nobody")
            job = await anext(aiter(queue))
            await job.term("no address")
    tab = await visit(leader, "#group=sender")
    await tab.shows("Dead letters\n1", "quorumlog group")
    assert (
        await tab.ask("document.querySelector('pre.command').textContent") == "quorumlog group redrive sender"
    )


@pytest.mark.parametrize(
    ("name", "quoted"), [("plain", "plain"), ("it's $HOME *", r"'it'\''s $HOME *'"), ("-x", "-- -x")]
)
async def test_commands_are_quoted_for_the_shell(
    visit: Visit, pair: tuple[LocalNode, LocalNode], name: str, quoted: str
) -> None:
    leader, _ = pair
    async with AsyncClient(leader.address) as client:
        await client.commit_offsets(name, {("orders", 0): 1})
    tab = await visit(leader, "#groups")
    await tab.click("td a", name)
    await tab.shows("Reset offsets")
    shown = await tab.ask("document.querySelector('pre.command').textContent")
    assert shown == f"quorumlog group seek --to start {quoted}"
    await tab.click("td a", "orders")
    await tab.shows("quorumlog produce orders VALUE", "quorumlog topic alter -c KEY=VALUE orders")


async def test_json_escapes_are_shown_as_text(visit: Visit, pair: tuple[LocalNode, LocalNode]) -> None:
    leader, _ = pair
    value = json.dumps({"city": "Zürich 🎉", "path": "\\u00fc", "hidden": "\u202e"})
    await leader.produce(batch_of("orders", [value.encode()]))
    tab = await visit(leader, "#topic=orders")
    await tab.click("summary", "Zürich 🎉")
    await tab.shows('{\n  "city": "Zürich 🎉",\n  "path": "\\\\u00fc",\n  "hidden": "\\u202e"\n}')


async def test_without_a_leader_the_page_says_so(visit: Visit, pair: tuple[LocalNode, LocalNode]) -> None:
    _, follower = pair
    follower.engine.lose_leader()
    follower.engine.alarms.add(Alarm.DISK_FULL)
    tab = await visit(follower, size=SIZES[1])
    await tab.shows("No leader is known", Alarm.DISK_FULL, "orders")
    await tab.is_sound("no-leader")


async def test_the_page_says_when_its_node_is_gone(visit: Visit, pair: tuple[LocalNode, LocalNode]) -> None:
    leader, follower = pair
    leader.engine.peers = {"n2": PeerState("n2", "127.0.0.1:1", True, follower.address, "replicate", 4)}
    tab = await visit(leader)
    await tab.shows("healthy", "orders")
    await leader.stop()
    await tab.shows("This node is not responding", "Try the page of n2", "orders")
