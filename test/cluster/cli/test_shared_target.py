"""Checkouts that share Cargo's target folder each run their own code, and compile only what differs."""

import os
import shutil
import subprocess

from harness import ROOT


def make_checkout(folder, word):
    """Creates a crate whose program prints a word."""
    (folder / "src").mkdir(parents=True)
    (folder / ".ci").mkdir()
    shutil.copy(ROOT / ".ci/cargo", folder / ".ci")
    (folder / "Cargo.toml").write_text('[package]\nname = "word"\nedition = "2024"\n[workspace]\nmembers = ["."]\n')
    (folder / "src/main.rs").write_text(f'fn main() {{ print!("{word}"); }}\n')
    return folder


def run(checkout):
    """Returns the word that the checkout's program prints, and whether it was compiled."""
    env = {**os.environ, "CARGO_TARGET_DIR": str(checkout.parent / "target")}
    done = subprocess.run([checkout / ".ci/cargo", "run", "--offline"], env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout, "Compiling" in done.stderr


def test_an_older_checkout_does_not_run_the_build_of_a_newer_one(tmp_path):
    older, newer = make_checkout(tmp_path / "older", "old"), make_checkout(tmp_path / "newer", "new")
    assert run(newer) == ("new", True)
    assert run(older) == ("old", True)
    shutil.rmtree(older)
    assert run(newer) == ("new", True)


def test_an_equal_checkout_is_not_compiled_again(tmp_path):
    assert run(make_checkout(tmp_path / "first", "same")) == ("same", True)
    assert run(make_checkout(tmp_path / "second", "same")) == ("same", False)


def test_a_deleted_checkout_still_spares_an_equal_one_the_build(tmp_path):
    assert run(make_checkout(tmp_path / "first", "same")) == ("same", True)
    shutil.rmtree(tmp_path / "first")
    assert run(make_checkout(tmp_path / "second", "same")) == ("same", False)
