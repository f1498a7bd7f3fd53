"""The CI run."""
