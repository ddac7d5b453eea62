"""Tests that run in a short form in `make test` and in a long form in `make soak`."""

import pytest


def short_and_long(name, short, long):
    """Parametrizes a test by its size. Only the long form has the marker `soak`."""
    return pytest.mark.parametrize(
        name, [pytest.param(short, id="short"), pytest.param(long, id="long", marks=pytest.mark.soak)]
    )
