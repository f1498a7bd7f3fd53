"""The gRPC listener, with its authentication and health service."""
