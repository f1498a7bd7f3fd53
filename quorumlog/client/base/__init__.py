"""Shared by all parts of the client: errors, options, records, serializers."""
