"""The status page's record search and live tail. Both use the same Reader as consumers."""
