"""Transactions: records for several partitions that become readable together, or not at all.

transactor.py   one producer identity: numbers its transactions, and learns outcomes that were lost
content.py      the records and conditions of one transaction, as they are sent
transaction.py  AsyncTransaction, for one
processor.py    AsyncProcessor: records of a group and what comes of them, each once
handling.py     calls a function for each record, several at a time, with attempts and dead letters
batch_run.py    runs those calls for one batch, and commits what is finished in steps
outbox.py       AsyncOutbox, for a relay that must repeat nothing after any crash
"""
