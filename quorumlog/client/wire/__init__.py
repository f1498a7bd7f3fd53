"""The fast wire of the client: used with each node that has it, in place of gRPC. See proto/wire."""
