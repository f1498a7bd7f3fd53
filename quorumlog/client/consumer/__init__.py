"""The consumer: its state machine, which does no I/O, and the asyncio code that drives it."""

from typing import TYPE_CHECKING

from quorumlog.client.base.aliases import lazy_aliases

if not TYPE_CHECKING:  # otherwise type checkers would accept any misspelled name
    __getattr__ = lazy_aliases(
        __name__,
        {
            "AsyncConsumer": "consumer.consumer:AsyncConsumer",
            "Consistency": "consumer.options:Consistency",
            "ConsumerOptions": "consumer.options:ConsumerOptions",
            "End": "consumer.options:End",
            "Token": "consumer.options:After",
        },
    )
