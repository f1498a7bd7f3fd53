"""The link to nodes over gRPC: the one room of the client that knows gRPC's channels, statuses and errors."""
