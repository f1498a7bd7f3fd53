"""`quorumlog produce`: line_producer.py sends; lines.py, input_format.py and json_format.py parse lines."""
