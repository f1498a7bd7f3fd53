"""Mutates samples at random until the time is up.

Inputs that misbehave stay in corpus/<target>/, and test_fuzz.py replays them from then on.
"""

from __future__ import annotations

import hashlib
import random
import sys
from pathlib import Path

from tests.explore.fuzz.judge import Misbehaved, judge, made
from tests.explore.fuzz.targets import TARGETS, Target

MINUTES = 1
CORPUS = Path(__file__).parent / "corpus"
# Counting allocations makes decoding slower by far.
_MEMORY_SHARE = 0.1


def explore(options):
    names = options.chosen(TARGETS)
    dice = random.Random(options.seed)
    executions = dict.fromkeys(names, 0)
    found: list[str] = []
    while not options.is_time_up:
        target = TARGETS[dice.choice(names)]
        for _ in range(200):
            raw = made(target, dice)
            executions[target.name] += 1
            try:
                judge(target, raw, memory=dice.random() < _MEMORY_SHARE)
            except Misbehaved as misbehaved:
                found.append(f"{_kept(target, raw)}: {misbehaved}")
                print(found[-1], file=sys.stderr, flush=True)
                break
    return {"executions": executions, "found": found, "failures": len(found)}


def _kept(target: Target, raw: bytes) -> Path:
    file = CORPUS / target.name / hashlib.sha256(raw).hexdigest()[:16]
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(raw)
    return file
