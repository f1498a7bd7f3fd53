"""The Records service, called through generated gRPC stubs."""
