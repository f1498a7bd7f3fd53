"""Benchmarks on real processes: `make bench`. Tests never assert speed.

cases/        the benchmarks, a file per family; cases/__init__.py lists them
run.py        Run: all that a case needs: a directory, clusters, repeats, the limits of the machine
sides.py      our cluster and its peers, which do the same work; peers/: their processes
measure.py    samples, latencies in a histogram, closed and open loops
result.py     Result: the figures of a case, saved as JSON; table.py: as a table
load/         writers.py: one acknowledged write; readers.py: the next record, by each side's usual client;
              workers.py: clients in processes of their own; worker.py: such a process
plain_files.py, plain_copy.py, floor.py   the same work without quorumlog
footprint.py  counts the unary calls and the connections of clients
compare.py    this checkout beside another commit: `make compare`; usual_work.py: the work of both
limits.py     Limits: the best that the machine can do; machine.py: its name, CPU and memory
"""

import os

# Before importing gRPC: uvloop forks to start a process, and gRPC would log a warning for each.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
