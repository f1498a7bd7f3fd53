"""Printing for people and for programs: nothing here knows options, or a cluster."""
