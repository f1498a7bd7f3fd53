"""`quorumlog produce`: sends the lines of files or stdin as records.

A log cannot take records back, so input that has two readings is refused rather than guessed. A mistake of
one row skips that row (ValueError), and a mistake of the whole file stops the command (BadText).

line_producer.py reads and sends. input_file.py turns each chunk into rows: text_stream.py decodes it,
lines.py splits it, and line_formats.py or csv_format.py parses it, as input_options.py has chosen.
"""
