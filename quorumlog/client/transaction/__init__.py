"""Transactions: records for several partitions that become readable together, or not at all.

transactor.py   one producer identity: numbers its transactions, and resolves unknown outcomes
content.py      the records and conditions of one transaction, as they are sent
transaction.py  AsyncTransaction: the public transaction
processor.py    AsyncProcessor: an exactly-once consume-transform-produce loop
handling.py     process(): calls a handler for each record, with retries and dead letters
batch_run.py    runs those calls for one batch, and commits what is finished in steps
outbox.py       AsyncOutbox: relays database rows exactly once
"""
