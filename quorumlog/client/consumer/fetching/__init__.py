"""Fetches a consumer's records from the replicas, with one task per partition."""
