"""`quorumlog produce`: sends the lines of files or stdin as records.

line_producer.py reads and sends, text_stream.py decodes, lines.py splits, and line_parser.py parses.
"""
