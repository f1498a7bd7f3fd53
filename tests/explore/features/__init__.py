"""Models of features together, on the simulated cluster, with faults and an operator's actions.

Their oracles state what a user relies on, and repeat no decision of the product. They use only public calls.

    scene.py        Scene: the cluster, the faults, and clients whose calls must end by their timeouts
    housekeeping.py the operator's actions that move or delete records, which both models share
    jobs.py         the model of queues; job_ledger.py is its oracle
    keys.py         the model of reads by key and conditional appends; key_ledger.py is its oracle
    campaign.py     `make explore ONLY=features [CASES=jobs] [SEED=N RUNS=1]`
"""
