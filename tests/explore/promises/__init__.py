"""The two promises of docs/reference/guarantees.md, under odd arguments, interruptions and broken nodes:

- Every call ends within its deadline, whatever is passed in and whatever the nodes do.
- An accepted record is delivered, or reported as not delivered. An interrupted read loses no record.

Each test draws its rounds from a seed until its share of the time is over. A failure names the seed of its
round: `make explore ONLY=promises SEED=that CASES=test` begins with the same round. CI runs a few of each.
"""
