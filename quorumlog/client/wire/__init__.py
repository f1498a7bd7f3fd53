"""The client side of the fast wire, which replaces gRPC for nodes that offer it. See proto/wire."""
