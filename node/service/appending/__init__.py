"""Everything that appends records.

append_request.py   validates a batch and converts it for the log
produce.py          appends independent batches
produce_stream.py   the same, for many requests on one stream
transact.py         batches and conditions that take effect together
producers.py        opens producers, and manages named ones
"""
