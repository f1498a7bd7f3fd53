"""`quorumlog consume` and `tail`: printer.py prints records; record_format.py compiles templates."""
