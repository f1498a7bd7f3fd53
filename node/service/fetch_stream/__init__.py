"""Log/FetchStream: one stream for all partitions that a consumer reads from this node.

    stream.py      the loop: apply a request, choose a turn, send it, or wait
    partitions.py  the stream's partitions: admits added ones, and collects those that fail
    credit.py      flow control: how much the next response may hold
    ends.py        the end offsets that a table needs to apply whole transactions

reading/backlog.py chooses the batches, by the rules of reading/reader.py.
"""
