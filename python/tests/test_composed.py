"""Composed scripts give on warm workers what they give alone. See `composer.py`."""

import composer
import pytest
from outside import short_or_long

QUICK, LONG = short_or_long(3, 48), 400

SEEDS = [pytest.param(n, marks=[pytest.mark.slow] * (n >= QUICK)) for n in range(LONG)]


@pytest.mark.parametrize("seed", SEEDS)
def test_a_composed_script_gives_what_the_built_in_map_gives(scripts, seed):
    *runs, is_edited = composer.compose(seed)
    for files, script in runs:
        scripts.write(files)
        scripts.run(script)
    assert ("starts anew" if is_edited else "5 of 5 results are there") in scripts.stderr
