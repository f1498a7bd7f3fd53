"""Authentication and authorization of callers: certificates, grants, permissions."""
