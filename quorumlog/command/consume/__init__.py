"""`quorumlog consume` and `tail`: printer.py prints records; selection.py and record_format.py shape them."""
