"""Prints how many ordinary programs cloudpickle and the library get right. test_ordinary.py checks the latter."""

import collections
import contextlib
import io
import os
import tempfile

from differential import ORDINARY, library, outcome
from test_ordinary import OUTCOMES

counts: collections.Counter[tuple[str, str]] = collections.Counter()
for name, program in ORDINARY.items():
    with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()):
        os.chdir(directory)
        counts[outcome(program, PYTHONPATH=library("with_cloudpickle")), OUTCOMES.get(name, "right")] += 1
for (theirs, ours), count in sorted(counts.items()):
    print(f"figure: {count} programs: cloudpickle {theirs}, joule {ours}")
