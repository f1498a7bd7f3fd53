"""The fast wire: the messages and methods that gRPC has, in frames over one connection.

    frames.py      Kind, Splitter: what the bytes mean
    connection.py  WireConnection: frames in and out, on either side
    stream.py      Stream: messages both ways, within windows

A call over gRPC costs a node and its client more than the work that it is for. Here it is one write and one
read on each side. docs/wire.md describes the format.
"""
