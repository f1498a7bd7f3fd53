"""Model: what the gate and a search need to know of one model of the client."""

import random
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from tests.explore.client import thresholds
from tests.explore.client.paths import Path, counting
from tests.support.seeds import SEED, seed_for
from tools.ci.seed import GATE_SEED


@dataclass(frozen=True)
class Model:
    """`play(random, reached)` runs it once, and raises AssertionError if the client is wrong.

    `paths`: all that the gate's seeds must reach. One that is None is counted by `play`, in `reached`.
    `adjust` may change the drawn thresholds in place, if some combinations are invalid.
    """

    name: str
    play: Callable[[random.Random, Counter], None]
    thresholds: Mapping[str, Sequence[int]]
    paths: Mapping[str, Path | None]
    gate_runs: int  # for run_until(), the most
    adjust: Callable[[dict[str, int]], None] = lambda values: None
    kind: str = "client"  # of `make explore`

    def run(self, seed, reached, **choices):
        """Run one seed. An error names the thresholds, and the command that repeats the run."""
        draw = random.Random(seed)
        self.adjust(values := thresholds.draw(draw, self.thresholds))
        try:
            with thresholds.lowered(values), counting(self.paths, reached):
                self.play(draw, reached, **choices)
        except Exception as error:
            error.add_note(f"thresholds: {values}")
            if not choices:
                error.add_note(
                    f"to repeat: make explore ONLY={self.kind} CASES={self.name} SEED={seed} RUNS=1"
                )
            raise

    def run_until(self, paths, **choices):
        """Run seeds with these arguments of `play`, until they have reached some paths."""
        reached = Counter()
        for number in range(self.gate_runs):
            self.run(seed_for(f"{self.name} {paths} {number}"), reached, **choices)
            if not (missed := [name for name in paths if not reached[name]]):
                return
        assert SEED != GATE_SEED, f"the model {self.name} never reaches {missed}"

    def run_gate(self):
        """Run the gate's seeds, which must reach every path. Other seeds may miss one by chance."""
        reached = Counter()
        for number in range(self.gate_runs):
            self.run(seed_for(f"{self.name} {number}"), reached)
        missed = [name for name in self.paths if not reached[name]]
        assert not missed or SEED != GATE_SEED, f"the model {self.name} never reaches {missed}"
