"""Kafka's topic config names have Kafka's meaning in native calls, or are refused."""

import pytest

import quorumlog
from quorumlog.client import UnknownOption

COMPACT = {"cleanup.policy": "compact"}


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    with quorumlog.open(tmp_path_factory.mktemp("log")) as log:
        yield log


@pytest.fixture
def topic(log):
    yield "t"
    for each in log.list_topics():
        log.delete_topic(each.name)


@pytest.mark.parametrize(
    ("config", "advice"),
    [
        (COMPACT | {"retention.ms": 1_000}, "compact,delete"),
        (COMPACT | {"retention_records": 5}, "compact,delete"),
        ({"cleanup": "compact", "retention.bytes": 1_000}, "compact,delete"),
        ({"retention.ms": 0}, "pass -1"),
        ({"retention.bytes": 0}, "pass -1"),
        ({"retention.bytes": "0B"}, "pass -1"),
        ({"local.retention.ms": 0}, "pass -1"),
        ({"delete.retention.ms": -1}, "from 0"),
        ({"max.message.bytes": 100}, "max_record_bytes"),
    ],
    ids=str,
)
def test_a_config_with_another_meaning_is_refused_by_every_call(log, topic, config, advice):
    for call in (log.create_topic, log.ensure_topic):
        with pytest.raises(UnknownOption, match=advice):
            call(topic, config=config)
    created = log.create_topic(topic)
    with pytest.raises(UnknownOption, match=advice):
        log.alter_topic(topic, config=config)
    assert log.describe_topic(topic) == created


@pytest.mark.parametrize(
    ("present", "config"),
    [({"cleanup": "compact"}, {"retention.ms": 1_000}), ({"retention": "1d"}, COMPACT)],
    ids=str,
)
def test_a_change_is_refused_if_the_topic_s_settings_give_it_another_meaning(log, topic, present, config):
    created = log.create_topic(topic, config=present)
    with pytest.raises(UnknownOption, match="compact,delete"):
        log.alter_topic(topic, config=config)
    assert log.describe_topic(topic) == created


@pytest.mark.parametrize(
    ("present", "config", "retention_ms"),
    [
        ({}, {"cleanup.policy": "compact,delete", "retention.ms": 1_000}, 1_000),
        ({}, {"cleanup": "compact", "retention": "1s"}, 1_000),
        ({"retention": "1d"}, COMPACT | {"retention.ms": -1}, 0),
        ({"cleanup": "compact", "retention": "1d"}, {"retention.ms": 1_000}, 1_000),
    ],
    ids=str,
)
def test_a_config_with_kafka_s_meaning_is_applied(log, topic, present, config, retention_ms):
    log.create_topic(topic, config=present)
    changed = log.alter_topic(topic, config=config)
    assert (changed.cleanup, changed.retention_ms) == ("compact", retention_ms)
