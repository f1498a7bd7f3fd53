"""The listener of the fast wire, a binary TCP protocol for the same services as gRPC. See proto/wire."""
