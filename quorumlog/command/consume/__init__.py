"""`quorumlog consume` and `tail`: command.py reads the records; printer.py formats and prints them."""
