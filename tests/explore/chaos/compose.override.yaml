# What a run of chaos changes in deploy/compose.yaml.
#
# - Nothing is started again by the engine: a node that ends by itself shall be seen.
# - No health checks: each is a process of its own, every few seconds, and would be most of what a small machine does.
# - Small segments, so that they roll, are sealed and are sent within minutes; the scrub is in a hurry.

x-node: &node
  restart: "no"
  healthcheck: {interval: 1h}
  environment:
    QUORUMLOG_LOG__SEGMENT_BYTES: 1MiB
    QUORUMLOG_LOG__RECLAIM_WITHIN: 1s
    QUORUMLOG_LOG__SEGMENT_ENTRIES: "2000"
    QUORUMLOG_LOG__SCRUB_MB_PER_S: "20"
    QUORUMLOG_LOG__SCRUB_PERIOD: 3s

services:
  n1: *node
  n2: *node
  n3: *node
