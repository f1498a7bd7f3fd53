"""`quorumlog produce`: sends the lines of files or stdin as records.

A log cannot take records back, so input that has two readings is refused rather than guessed. A mistake of
one line skips that line (ValueError), and a mistake of the whole input stops the command (BadText).

line_producer.py sends the rows that a thread reads, as input_options.py has chosen. For CSV that thread runs
csv_file.py, whose rule is in csv_sample.py. For the formats of line_formats.py it runs input_file.py.
"""
