"""Transactions: records for several partitions that become readable together, or not at all.

transactor.py   numbers and sends the transactions of one producer id, and resolves unknown outcomes
content.py      collects and encodes the records and conditions of one transaction
transaction.py  AsyncTransaction: the public transaction
processor.py    AsyncProcessor: an exactly-once consume-transform-produce loop
handling.py     process(): calls a handler for each record, with retries and dead letters
batch_run.py    runs the handlers for one batch concurrently, and commits their results periodically
key_order.py    divides a batch among concurrent handlers, and keeps each key's records in order
outbox.py       AsyncOutbox: relays database rows exactly once
"""
