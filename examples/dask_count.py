"""Count a topic's records by a field of their JSON values, in the worker processes of a Dask cluster.

    pip install "quorumlog[arrow]" "dask[distributed]"
    python dask_count.py orders drink

Each worker gets splits of one scan, and reads them directly from the replicas. To use several machines, give
distributed.Client the address of your scheduler.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter

import distributed

from quorumlog.client import Client, Split


def count(split: Split) -> Counter[str]:
    """Count the values of the split's only JSON field, which is its last column. This runs in a worker."""
    counts: Counter[str] = Counter()
    for batch in split:
        for each in batch.columns[-1].value_counts().to_pylist():
            counts[each["values"]] += each["counts"]
    return counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("topic")
    parser.add_argument("field", help="a field whose values are strings")
    parser.add_argument("--splits", type=int, default=12)
    options = parser.parse_args()

    with Client(os.environ.get("QUORUMLOG_SERVERS", "localhost:9650")) as client:
        scan = client.scan(options.topic, values="json", schema={options.field: "string"})
        splits = scan.splits(options.splits)

    total: Counter[str] = Counter()
    with (
        distributed.LocalCluster(
            n_workers=2, threads_per_worker=1, host="127.0.0.1", dashboard_address=None
        ) as cluster,
        distributed.Client(cluster) as dask,
    ):
        for done, future in enumerate(distributed.as_completed(dask.map(count, splits)), 1):
            total += future.result()
            print(f"read {done} of {len(splits)} splits", file=sys.stderr)
    for value, records in total.most_common():
        print(value, records)


if __name__ == "__main__":
    main()
