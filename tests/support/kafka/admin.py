"""Kafka requests that change a topic's configuration."""

from __future__ import annotations

from tests.support.kafka.wire import TOPIC_RESOURCE, pairs

SET_FOR_TOPIC = 1


def set_configs(wire, name):
    return {
        key: each.value for key, each in wire.configs(name).items() if each.config_source == SET_FOR_TOPIC
    }


def alter(wire, api, name, configs, resource_type=TOPIC_RESOURCE):
    resource = {"resource_type": resource_type, "resource_name": name, "configs": pairs(configs)}
    return wire.call(api, 1, resources=[resource]).responses[0].error_code
