"""A suite of planted bugs: each must be noticed by the tests of its area, and by random simulated runs.

    mutant.py    one planted bug: a file, a function, a text in it and what stands there instead
    catalogue.py all of them; those of the client are in writing.py, reading.py and tables.py, and those of
                 keys and timers in features.py
    workshop.py  a copy of this checkout, in which one mutant at a time is planted and judged
    progress.py  which of them the current pass has judged; delete var/mutants to start over
    campaign.py  `make explore ONLY=mutants [CASES=name,...] [BY=tests|runs]`

A transcript or snapshot that merely changes does not count as noticing: a test must assert the rule. A mutant
that one side cannot see says why (`unseen`). test_mutants.py checks that every mutant still finds its place
in the code; whether it is noticed takes an hour for all of them. The test or seed that notices must pass
without the bug. If a mutant escapes the simulation, add the missing fault or rule instead of more seeds.
"""
