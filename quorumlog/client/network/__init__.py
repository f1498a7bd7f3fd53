"""The Link over the network: dials nodes, and chooses between gRPC and the fast wire."""
