# The smallest supported nodes. Each finds the limit of its cgroup, and is killed if it exceeds it.

x-node: &node
  mem_limit: ${CHAOS_MEMORY}
  memswap_limit: ${CHAOS_MEMORY}

services:
  n1: *node
  n2: *node
  n3: *node
