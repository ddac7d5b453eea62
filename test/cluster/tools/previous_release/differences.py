"""Reads the list of known differences from the previous release, and compares the failures of a run with it."""

import re
import tomllib
from typing import NamedTuple

from harness import ROOT

RELEASE = "2e1d1d42"
PATH = ROOT / f"test/compat/differences-{RELEASE}.toml"


class Expected(NamedTuple):
    text: str
    is_intermittent: bool = False


def read_listed():
    """Returns the expected failures, by the name of the test or record."""
    listed = {}
    for difference in tomllib.loads(PATH.read_text()).get("difference", []):
        if not difference["reason"] or not all(difference["fails"].values()) or listed.keys() & difference["fails"]:
            raise ValueError(f"{PATH.name}: an entry lacks a reason or a text, or repeats a name: {difference}")
        for name, text in difference["fails"].items():
            listed[name] = Expected(text, difference.get("is_intermittent", False))
    return listed


def read_hanging():
    """Returns the tests that would wait for themselves, and so are not run."""
    return [name for it in tomllib.loads(PATH.read_text()).get("difference", []) for name in it.get("hangs", [])]


def compare(listed, failures, ran, skipped, is_whole):
    """Returns a message for each unlisted failure and each stale entry. `ran` names tests and `.slt` files."""
    unlisted = {name: text for name, text in failures if name not in listed or listed[name].text not in text}

    def had_to_fail(name):
        if re.sub(r":\d+$", "", name) in ran:
            return not listed[name].is_intermittent
        return is_whole and name not in skipped

    stale = sorted(filter(had_to_fail, listed.keys() - dict(failures).keys()))
    return [f"UNLISTED {name}\n{text}" for name, text in unlisted.items()] + [f"STALE {name}" for name in stale]
