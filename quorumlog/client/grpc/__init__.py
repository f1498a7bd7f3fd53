"""The gRPC transport. This is the only package of the client that imports gRPC."""
