"""The node's request handlers, which are independent of the transport."""
