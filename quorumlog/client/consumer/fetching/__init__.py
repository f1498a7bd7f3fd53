"""Fetches records from the replicas into a consumer's core.

Readers -> Reader, one per partition -> the replica that ReplicaChoice names
"""
