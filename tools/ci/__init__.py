"""`.ci/run`: installs what the tests need, runs every step, and reports each failure and each step's time.

    steps.py      what runs, in which order, and what each step needs
    needs.py      installs programs and Python environments in the background
    record.py     the results so far, for `--failed` and for resuming `all`
    seed.py       the gate's fixed seed, and fresh ones for `all`
    leftovers.py  the last step: no node or container is left running

It needs a Debian-like machine with python3 >= 3.11, git, micromamba and a running Docker engine. It uses only
the standard library, because it creates the virtual environment itself.
"""
