"""A suite of planted bugs: each must be noticed by the tests of its area, and by random simulated runs.

    mutant.py    one planted bug: a file, a function, a text in it and what stands there instead
    catalogue.py all of them
    workshop.py  a copy of this checkout, in which one mutant at a time is planted and judged
    progress.py  which of them the current pass has judged
    __main__.py  the command that judges them

A transcript or snapshot that merely changes does not count as noticing: a test must assert the rule. A mutant
that one side cannot see says why (`unseen`). test_mutants.py checks that every mutant still finds its place
in the code; whether it is noticed takes an hour for all of them.
"""
