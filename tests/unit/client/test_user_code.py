"""The application's code never runs on, or blocks, the event loop that blocking clients share."""

import itertools
import logging
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

import quorumlog
from quorumlog.client import ProducerRecord
from quorumlog.client.base import errors, log_relay
from quorumlog.client.base.loop_thread import LoopThread
from tests.support.client.clusters import addresses
from tests.support.waiting import UNIT_S


@pytest.fixture
def log(tmp_path):
    with quorumlog.open(tmp_path / "log") as opened:
        opened.create_topic("t")
        with opened.producer() as producer:
            producer.send_many("t", [b"0", b"1", b"bad", b"3"])
        yield opened


class Gate:
    """A callback that blocks until it is opened, and then returns its first argument."""

    def __init__(self):
        self.reached, self.opened = threading.Event(), threading.Event()

    def __call__(self, first, *_):
        self.reached.set()
        assert self.opened.wait(10 * UNIT_S)
        return first


def produce(log, **options):
    with log.producer(**options) as producer:
        producer.send("t", b"v")
        producer.submit("t", b"v")
        producer.send_many("t", [b"v"])
        producer.send_records("t", [ProducerRecord(b"v")])
        producer.send("t", b"v", partition=0, expected_end=8)


def transact(log, **options):
    with log.transaction(**options) as transaction:
        transaction.send("t", b"v")
    with log.outbox("relay", **options) as outbox:
        outbox.send("t", b"v", mark=1)


def use_table(log, **options):
    with log.table("t", **options) as table:
        changes = table.changes()
        table.put(b"k", b"v")
        table.update(b"k", lambda value: value)
        assert table.items() == [(b"k", table.get(b"k", consistency="session"))]
        assert next(changes).value == b"v"
        table.delete(b"k")


def consume(log, **options):
    with log.consumer("t", group="g", config=options) as consumer:
        next(consumer)


def consume_after_trim(log, **options):
    with log.consumer("t", group="g", **options) as consumer:
        next(consumer)
        consumer.pause()
        log.trim_topic("t", log.producer().send("t", b"4").offset)
        consumer.resume()
        assert next(consumer).offset == 4


def process(log, **options):
    with log.processor("t", group="g", **options) as processor:
        assert len(list(next(processor))) == 4
        processor.commit()


def work(log, **options):
    with log.queue("t", group="g", **options) as queue:
        for job in itertools.islice(queue, 4):
            job.ack()


@pytest.mark.parametrize(
    ("use", "option"),
    [
        *itertools.product([produce, transact], ["value_serializer", "partitioner"]),
        *itertools.product([use_table, consume, process, work], ["value_deserializer"]),
        (produce, "on_delivery"),
        (use_table, "key_serializer"),
        (consume, "on_assigned"),
        (consume_after_trim, "on_gap"),
    ],
)
def test_the_loop_serves_requests_during_a_callback(log, use, option):
    entered, returned = [], []

    def callback(first, *_):
        entered.append(first)
        log.describe_topic("t")
        returned.append(first)
        return 0 if option == "partitioner" else first

    use(log, **{option: callback})
    assert entered == returned != []


@pytest.mark.parametrize("is_concurrent", [False, True])
def test_a_blocked_serializer_delays_only_other_serializers(log, distant, is_concurrent):
    gate = Gate()
    other = quorumlog.Client(addresses(distant), concurrent_serializers=is_concurrent)
    with other, ThreadPoolExecutor() as pool:
        blocked = pool.submit(log.producer(value_serializer=gate).send, "t", b"v")
        assert gate.reached.wait(10 * UNIT_S)
        other.producer().send_many("t", [b"v"])
        log.producer().send_many("t", [b"v"])
        second = pool.submit(other.producer(value_serializer=lambda value: value).send, "t", b"v")
        assert bool(wait([second], 10 * UNIT_S if is_concurrent else 0.1).done) == is_concurrent
        gate.opened.set()
        assert blocked.result().offset == 5
        assert second.result().topic == "t"


def run_queue(log, callback):
    with log.queue("t", group="g", idle_ms=50) as queue:
        queue.run(callback)


@pytest.mark.parametrize(
    "use",
    [
        run_queue,
        lambda log, callback: log.process("t", group="g", handler=callback, idle_ms=50),
        lambda log, callback: log.process("t", group="g", handler=lambda *x: callback(*x), idle_ms=50),
        lambda log, callback: consume(log, on_assigned=callback),
    ],
)
def test_the_loop_serves_requests_while_a_coroutine_blocks(log, use):
    gate = Gate()

    async def callback(*given):
        gate(*given)

    with ThreadPoolExecutor() as pool:
        using = pool.submit(use, log, callback)
        assert gate.reached.wait(10 * UNIT_S)
        try:
            assert pool.submit(log.describe_topic, "t").result(5 * UNIT_S).records == 4
        finally:
            gate.opened.set()
        using.result()


@pytest.mark.parametrize("call", ["result", "flush", "close", "close_client"])
def test_waiting_for_a_delivery_includes_its_callback(log, call):
    gate, producer = Gate(), log.producer()
    delivery = producer.submit("t", b"v", on_delivery=gate)
    calls = {"result": delivery.result, "close_client": log.close}
    assert gate.reached.wait(10 * UNIT_S)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(calls.get(call) or getattr(producer, call))
        with pytest.raises(TimeoutError):
            waiting.result(0.05)
        gate.opened.set()
        waiting.result()


def test_records_are_unread_while_they_are_deserialized(log):
    gate = Gate()
    with log.consumer("t", group="g", value_deserializer=gate) as consumer, ThreadPoolExecutor() as pool:
        reading = pool.submit(next, consumer)
        assert gate.reached.wait(10 * UNIT_S)
        consumer.commit()
        assert consumer.committed() == {("t", 0): 0}
        consumer.seek("t", 0, 3)
        gate.opened.set()
        assert reading.result().offset == 3


@pytest.mark.parametrize("as_batch", [False, True])
def test_a_deserializer_fails_at_its_record(log, as_batch):
    with log.consumer("t", end="latest", value_deserializer=int) as consumer:
        assert [next(consumer).value, next(consumer).value] == [0, 1]
        with pytest.raises(errors.DeserializationFailed):
            next(consumer)
        assert (consumer.position("t", 0), consumer.finished) == (2, False)
        assert [each.offset for each in (consumer.getbatch().records() if as_batch else consumer)] == [3]
        assert consumer.finished


def test_a_blocked_handler_has_a_bounded_backlog(log, caplog, monkeypatch):
    monkeypatch.setattr(log_relay, "BACKLOG_MAX", 10)
    monkeypatch.setattr(log_relay, "_FLUSH_S", 10 * UNIT_S)
    monkeypatch.setattr(caplog.handler, "filters", [gate := Gate()])

    async def flood():
        for number in range(25):
            logging.getLogger("asyncio").warning("%d", number)

    LoopThread.shared().call(flood)
    gate.opened.set()
    log.close()
    kept = [int(each) for each in caplog.messages if each.isdigit()]
    assert kept == list(range(min(len(kept), 10)))
    assert f"dropped {25 - len(kept)} log records" in caplog.text


SHIPPING = """
import contextlib, faulthandler, logging.config, sys, quorumlog
from quorumlog.client.base.log_relay import log_relay
place, method, timeout_s = sys.argv[1:]
faulthandler.dump_traceback_later(float(timeout_s), exit=True)

class Ship(logging.Handler):
    def __init__(self):
        super().__init__()
        self.client = quorumlog.open(place) if "/" in place else quorumlog.Client(place)
        self.client.ensure_topic("one")
        self.producer = self.client.producer(value_serializer=str.encode)
    def emit(self, record):
        for topic in ("one", "missing"):  # each failed lookup is logged
            with contextlib.suppress(quorumlog.QuorumlogError):
                getattr(self.producer, method)(topic, self.format(record))
    def close(self):
        self.client.close()

root = {"level": "DEBUG", "handlers": ["ship"]}
logging.config.dictConfig(
    {"version": 1, "disable_existing_loggers": False, "handlers": {"ship": {"()": Ship}}, "root": root}
)
(ship,) = logging.root.handlers
with ship.client.producer(on_delivery=lambda *_: logging.info("delivered")) as producer:
    for _ in range(3):
        producer.submit("one", b"order")
        logging.info("submitted")
while log_relay._thread.backlog:  # forever, if the handler feeds itself
    log_relay.flush()
ship.producer.flush()
print([each.value for each in ship.client.consumer("one", end="latest")].count(b"delivered"))
logging.config.dictConfig({"version": 1})
"""


@pytest.mark.sample(4)
@pytest.mark.parametrize(("is_embedded", "method"), [(False, "send"), (False, "submit"), (True, "send")])
def test_a_logging_handler_may_produce(distant, tmp_path, is_embedded, method):
    place = str(tmp_path / "log") if is_embedded else ",".join(addresses(distant))
    command = [sys.executable, "-c", SHIPPING, place, method, str(30 * UNIT_S)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "3\n"), done.stderr
