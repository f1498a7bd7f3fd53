"""`quorumlog produce`: line_producer.py reads and sends; lines.py splits; line_parser.py parses."""
