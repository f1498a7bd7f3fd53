"""The fast wire: the same messages and methods as gRPC, in frames over one connection.

    frames.py      Kind, Splitter: the frame format
    connection.py  WireConnection: sends and receives frames, for clients and nodes
    stream.py      Stream: bidirectional messages with flow control

The overhead of a gRPC call exceeds the cost of the request itself. Here a call takes one write and one
read on each side. docs/internals/wire.md describes the format.
"""
