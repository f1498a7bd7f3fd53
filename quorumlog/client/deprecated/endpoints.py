"""Deprecated: use the modules that this one imports."""

from quorumlog.client.connection.address_book import AddressBook
from quorumlog.client.connection.endpoints import Endpoint, Route, Target

Endpoints = AddressBook

__all__ = ["Endpoint", "Endpoints", "Route", "Target"]
