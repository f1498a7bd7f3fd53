"""Runs: lets hypothesis draw runs of the model, and counts them."""

from __future__ import annotations

import sys
from unittest.mock import patch

from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.conjecture.engine import ConjectureRunner
from hypothesis.stateful import run_state_machine_as_test

from tests.explore.model.machine import LogModel

STEPS_MAX = 20


class Runs:
    def __init__(self):
        self.passed = 0  # before the first failure
        self.uploaded = 0  # the runs in which a tiered topic uploaded a file
        self._has_failed = False

    def run(self, count, from_seed, *, shrinks=True):
        """Raises the failure of a run, with its steps as a note."""
        runs = self

        @seed(from_seed)
        class Counted(LogModel):
            def teardown(self):
                error = sys.exception()
                runs._has_failed |= isinstance(error, Exception)
                runs.passed += error is None and not runs._has_failed
                runs.uploaded += self.world is not None and self.store.uploads > 0
                super().teardown()

        options = settings(
            max_examples=count,
            stateful_step_count=STEPS_MAX,
            phases=[Phase.generate, Phase.shrink] if shrinks else [Phase.generate],
            suppress_health_check=list(HealthCheck),
            report_multiple_bugs=False,
            deadline=None,
            database=None,
        )
        # Hypothesis follows each run with many near copies. Independent runs find more in the same time.
        # It also draws the literals of all imported modules, so that a seed alone would not decide the runs.
        with (
            patch.object(ConjectureRunner, "generate_mutations_from", lambda *_: None, create=True),
            patch.multiple(providers, _get_local_constants=providers.Constants, CONSTANTS_CACHE={}),
        ):
            run_state_machine_as_test(Counted, settings=options)
