"""Fetching: how records come from the replicas to a consumer's core.

Readers -> Reader, one per partition -> the replica that ReplicaChoice names
"""
