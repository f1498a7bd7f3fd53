"""What happens to a request between a listener and its handler."""
