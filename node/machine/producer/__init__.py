"""Idempotent producers, their names and their transactions.

producers.py     the table of all producers; open_producer, forget_producers
producer.py      one producer: its recent batches, its outbox position and its last transaction
transactions.py  the operation that makes a command a transaction, and deduplicates it
kafka.py         the sequence rules for Kafka producers
"""
