"""Producers: their streams without duplicates, their names, their transactions.

producers.py     Producers: all of them by id and name; open_producer, forget_producers
transactions.py  Transactions: the operation that makes a command one, and finds repeats

producer.py      Producer: its streams, mark and last transaction
"""
