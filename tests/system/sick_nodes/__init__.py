"""Progress and freshness beside one sick node, on real processes with default settings: docs/testing.md.

scenario.py   the faults, and one run of a cluster
workload.py   the process that runs all clients of a scenario
programs.py   what each kind of client does
probe.py      one client's variant, and its measurements
feed.py       the writes that the clients must see
"""
