"""Idempotent producers, their names and their transactions.

producers.py     the table of all producers, and the operations that open and delete them
producer.py      one producer: its recent batches, its last transaction, the last outbox row that it wrote
ids.py           allocates producer ids, and fences those from before a restore
transactions.py  deduplicates retried transactions
kafka.py         the sequence rules for Kafka producers
kafka_transactions.py  the table of Kafka's transactional ids, and the operations of their transactions
"""
