"""The ways to install picodata: `make install`, the archive, the Debian package and LuaRocks.

`make dist-check` also installs the packages in a clean Debian root, which takes root and a mirror.
"""

import contextlib
import filecmp
import io
import os
import pathlib
import re
import shutil
import subprocess
import tarfile

import pytest

from harness import ROOT, wait_until
from harness.cli import address, plain_environment, run

ROCKSPEC = "picodata-scm-1.rockspec"
(RELEASE_ROCKSPEC,) = (path.name for path in ROOT.glob("*.rockspec"))
needs_luarocks = pytest.mark.skipif(not shutil.which("luarocks"), reason="luarocks is not installed")


@pytest.fixture(scope="module", autouse=True)
def tested_optimization():
    """Makes `make` install and package the module under test, which is usually the incremental one."""
    full = ROOT / "build/full/picodata/core.so"
    is_full = full.exists() and filecmp.cmp(full, ROOT / "build/picodata/core.so")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("OPTIMIZATION", "full" if is_full else "incremental")
        yield


def output_of(*words, cwd=None, **variables):
    """Runs a program that must succeed, without the paths of this checkout's build, and returns its stdout."""
    done = subprocess.run(words, cwd=cwd, env={**plain_environment(), **variables}, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def make(*words, **variables):
    return output_of("make", "-s", "-C", ROOT, *words, **variables)


def files_in(folder):
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if not path.is_dir()}


def assert_tarantool_loads_the_module(prefix):
    code = "require('picodata.compat.crud') "
    code += "print(type(require('picodata').start), package.search('picodata.core')) os.exit(0)"
    paths = {"LUA_PATH": f"{prefix}/share/lua/5.1/?.lua;;", "LUA_CPATH": f"{prefix}/lib/lua/5.1/?.so;;"}
    out = output_of("tarantool", "-e", code, cwd=prefix, **paths)
    assert out == f"function\t{prefix}/lib/lua/5.1/picodata/core.so\n"


@contextlib.contextmanager
def running(factory, program, prefix):
    """Runs an instance with `program`, and checks that it answers and has loaded the module under `prefix`."""
    env = plain_environment()
    instance = factory.instance(name="p1")
    options = instance.folder / "p1.yaml"
    options.write_text("\n".join(f"{key}: {value!r}" for key, value in instance.config.items()))
    process = subprocess.Popen([program, "run", options], env=env, cwd=instance.folder)
    try:
        wait_until(lambda: instance.sql("SELECT 1") == [[1]], "the instance to answer")
        status, out, err = run("sql", address(instance), "-c", "SELECT 2 AS two", program=program, env=env)
        assert (status, out.splitlines()[0], err) == (0, " two", "")
        assert str(prefix / "lib") in pathlib.Path(f"/proc/{process.pid}/maps").read_text()
        yield instance
    finally:
        process.kill()
        process.wait()


def test_make_env_lets_any_tarantool_find_the_build(tmp_path):
    code = "io.write(type(require('picodata').start)) os.exit(0)"
    script = f'{make("env")}\ntarantool -e "{code}" && command -v picodata'
    words = ["bash", "-c", script]
    done = subprocess.run(words, cwd=tmp_path, env=plain_environment(), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith("function") and done.stdout.strip().endswith("/lua/bin/picodata")


def test_make_install_produces_a_working_installation(factory, tmp_path):
    prefix = tmp_path / "a prefix"
    make("install", f"PREFIX={prefix}")
    with running(factory, prefix / "bin/picodata", prefix) as instance:
        make("install", f"PREFIX={prefix}")
        assert instance.sql("SELECT 3") == [[3]], "a second installation leaves a running instance alone"


def test_make_uninstall_removes_exactly_what_make_install_installed(tmp_path):
    stage = tmp_path / "a stage"
    make("install", f"DESTDIR={stage}")
    completions = [
        "bash-completion/completions/picodata",
        "zsh/site-functions/_picodata",
        "fish/vendor_completions.d/picodata.fish",
    ]
    assert all("__complete" in (stage / "usr/local/share" / path).read_text() for path in completions)
    (stage / "usr/local/bin/other").touch()
    for _ in range(2):
        make("uninstall", f"DESTDIR={stage}")
        assert files_in(stage) == {"usr/local/bin/other"} and not list(stage.rglob("picodata*"))


@pytest.mark.parametrize(
    ("target", "remedy"), [("install", "make build"), ("test-cluster", "make deps-tests build-tests")]
)
def test_a_quick_build_is_neither_installed_nor_tested(tmp_path, target, remedy):
    (tmp_path / "quick/picodata").mkdir(parents=True)
    (tmp_path / "quick/picodata/core.so").touch()
    words = ["make", "-s", "-C", ROOT, target, f"BUILD={tmp_path}", f"DESTDIR={tmp_path}/stage"]
    done = subprocess.run(words, capture_output=True, text=True)
    assert done.returncode != 0 and f"run '{remedy}' first" in done.stderr
    assert not (tmp_path / "stage").exists()


@pytest.mark.parametrize(("goals", "profile"), [("run", "quick"), ("stop build run", "release"), ("dist", "release")])
def test_make_builds_one_profile(tmp_path, goals, profile):
    assert re.findall(r"--profile (\w+)", make("-n", *goals.split(), f"BUILD={tmp_path}")) == [profile]


def test_an_incremental_build_is_not_installed(tmp_path, monkeypatch):
    monkeypatch.delenv("OPTIMIZATION")
    (tmp_path / "picodata").mkdir()
    (tmp_path / "picodata/core.so").touch()
    words = ["make", "-s", "-C", ROOT, "install", f"BUILD={tmp_path}", f"DESTDIR={tmp_path}/stage"]
    done = subprocess.run(words, capture_output=True, text=True)
    assert done.returncode != 0 and "run 'make build' first" in done.stderr


@pytest.mark.parametrize("goal", ["build", "dist", "bench", "tpch", "incremental", "build-tests", "test-unit"])
def test_only_packages_and_benchmarks_are_fully_optimized(tmp_path, monkeypatch, goal):
    monkeypatch.delenv("OPTIMIZATION")
    builds = [line for line in make("-n", goal, f"BUILD={tmp_path}").splitlines() if ".ci/cargo" in line]
    assert {"incremental.toml" not in line for line in builds} == {goal in ["build", "dist", "bench", "tpch"]}


def test_make_clean_stops_the_demo_before_it_removes_its_files(tmp_path):
    shutil.copy(ROOT / "Makefile", tmp_path)
    (tmp_path / ".run").mkdir()
    command = tmp_path / "lua/bin/picodata"
    command.parent.mkdir(parents=True)
    command.write_text('#!/bin/sh\ntest -d .run && echo "$@" >called\n')
    command.chmod(0o755)
    output_of("make", "-C", tmp_path, "clean")
    assert (tmp_path / "called").read_text() == "demo stop\n" and not (tmp_path / ".run").exists()


def test_lua_files_that_the_core_needs_are_loaded_before_an_upgrade_can_replace_them():
    sources = "".join(path.read_text() for path in (ROOT / "src/module/src").rglob("*.lua"))
    needed = set(re.findall(r"require\('(picodata\.\w+)'\)", sources))
    code = "require('picodata') for name in pairs(package.loaded) do print(name) end os.exit(0)"
    loaded = output_of("tarantool", "-e", code, LUA_PATH=f"{ROOT}/lua/?.lua;;", LUA_CPATH=f"{ROOT}/build/?.so;;")
    assert needed and needed <= set(loaded.split())


def make_dist(folder, **variables):
    """Packages the existing build, and returns the archive and the Debian package."""
    make("-o", "build", "dist", f"DIST={folder}", GZIP_LEVEL="1", **variables)
    [archive], [deb] = folder.glob("*.tar.gz"), folder.glob("*.deb")
    return archive, deb


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    folder = tmp_path_factory.mktemp("dist")
    yield make_dist(folder)
    shutil.rmtree(folder)


def modes_in(tar):
    """Returns the mode of each file, after checking that root owns everything and that folders have mode 755."""
    assert {(member.uid, member.gid) for member in tar} == {(0, 0)}
    assert {member.mode for member in tar if not member.isfile()} == {0o755}
    return {member.name.split("/", 1)[1]: member.mode for member in tar if member.isfile()}


@pytest.mark.slow
def test_the_archive_has_the_installed_files_and_runs_from_any_folder(packages, factory, tmp_path):
    make("install", f"PREFIX={tmp_path / 'installed'}")
    with tarfile.open(packages[0]) as tar:
        modes = modes_in(tar)
    assert {name for name in modes if not name.startswith("share/doc/")} == files_in(tmp_path / "installed")
    assert modes == {name: 0o755 if name == "bin/picodata" or name.endswith(".so") else 0o644 for name in modes}

    prefix = tmp_path / "any folder"
    prefix.mkdir()
    output_of("tar", "-xf", packages[0], "-C", prefix, "--strip-components=1")
    (tmp_path / "link").symlink_to("any folder/bin/picodata")
    assert_tarantool_loads_the_module(prefix)
    with running(factory, tmp_path / "link", prefix) as instance:
        assert instance.sql("SELECT 3") == [[3]]


@pytest.mark.slow
def test_the_debian_package_has_its_files_modes_and_dependencies(packages, factory, tmp_path):
    deb = packages[1]
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(["dpkg-deb", "--fsys-tarfile", deb]))) as tar:
        modes = modes_in(tar)
    assert modes == {name: 0o755 if name == "usr/bin/picodata" else 0o644 for name in modes}
    assert {"usr/share/man/man1/picodata.1.gz", "usr/share/doc/picodata/copyright"} <= set(modes)
    depends = output_of("dpkg-deb", "--field", deb, "Depends")
    assert "tarantool (>= 2.6)" in depends and "libc6 (>= 2." in depends

    tree = tmp_path / "tree"
    output_of("dpkg-deb", "--raw-extract", deb, tree)
    assert (tree / "DEBIAN/conffiles").read_text().split() == [
        "/etc/logrotate.d/picodata",
        "/etc/picodata/example.yaml",
    ]
    assert all(os.access(tree / "DEBIAN" / script, os.X_OK) for script in ["postinst", "prerm", "postrm"])
    unit = (tree / "lib/systemd/system/picodata@.service").read_text()
    assert 'ExecStart="/usr/bin/picodata" run' in unit and "\nUser=picodata\n" in unit
    with running(factory, tree / "usr/bin/picodata", tree / "usr") as instance:
        example = re.findall(r"^#?(\w+): ", (tree / "etc/picodata/example.yaml").read_text(), re.MULTILINE)
        assert example and set(example) <= {option["name"] for option in instance.call("options")}


@pytest.mark.slow
def test_both_packages_have_the_licenses_of_the_linked_crates(packages):
    path = "share/doc/picodata/third-party-licenses.txt"
    text = output_of("tar", "-xOf", packages[0], "--wildcards", f"*/{path}")
    assert text == output_of("sh", "-c", f'dpkg-deb --fsys-tarfile "$0" | tar -xO ./usr/{path}', packages[1])

    listed = set(re.findall(r"^==== (\S+) (\S+): ", text, re.MULTILINE))
    tree = output_of(
        "cargo", "tree", "--offline", "-p", "picodata", "--edges=normal,no-proc-macro", "--prefix=none", cwd=ROOT
    )
    linked = set(re.findall(r"^(\S+) v(\S+)$", tree, re.MULTILINE))
    assert linked and linked <= listed
    assert all("\n---- " in section for section in text.split("\n==== ")[1:]), "each crate has a text"
    assert re.search(r"^---- datafusion-[\d.]+/NOTICE", text, re.MULTILINE)
    assert re.search(r"^---- zstd-sys-\S+/zstd/LICENSE", text, re.MULTILINE), "bundled C code has its own license"
    for local in [str(ROOT), "/registry/", "/toolchains/", "crates.io-"]:
        assert local not in text


@pytest.mark.slow
def test_the_same_input_gives_the_same_packages(packages, tmp_path):
    again = make_dist(tmp_path, TZ="Asia/Tokyo", BINDIR="/elsewhere")
    for first, second in zip(packages, again, strict=True):
        output_of("cmp", first, second)


@needs_luarocks
@pytest.mark.timeout(3600)
def test_luarocks_make_installs_a_loadable_module(tmp_path):
    tree = tmp_path / "tree"
    output_of("luarocks", "--lua-version", "5.1", "--tree", tree, "make", cwd=ROOT)
    version = output_of(tree / "bin/picodata", "--version").split()[1]
    assert (tree / f"lib/luarocks/rocks-5.1/picodata/{version}-1").is_dir()
    assert_tarantool_loads_the_module(tree)
    assert run("help", program=tree / "bin/picodata", env=plain_environment())[0] == 0


@pytest.mark.sampled(every=2)
@needs_luarocks
@pytest.mark.parametrize("rockspec", [RELEASE_ROCKSPEC, ROCKSPEC])
def test_luarocks_installs_from_a_git_url_without_python(tmp_path, rockspec):
    # Compiling in a new clone takes many minutes, so this cargo copies the libraries of the checkout's build.
    programs = {
        "cargo": f"""mkdir -p target/release
            cp '{ROOT}/build/picodata/core.so' target/release/libpicodata_core.so
            cp '{ROOT}/build/picodata.so' target/release/libpicodata_trampolines.so""",
        "python3": "exit 1",
        "apt-get": "exit 1",
    }
    (tmp_path / "bin").mkdir()
    for name, script in programs.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh -e\n{script}\n")
        (tmp_path / "bin" / name).chmod(0o755)

    make("rockspec", f"DIST={tmp_path}", f"URL=file://{ROOT}")
    tree = tmp_path / "tree"
    words = ["luarocks", "--lua-version", "5.1", "--tree", tree, "install", rockspec]
    output_of("env", "-u", "CARGO_TARGET_DIR", *words, cwd=tmp_path, PATH=f"{tmp_path}/bin:{os.environ['PATH']}")
    assert_tarantool_loads_the_module(tree)
    assert run("help", program=tree / "bin/picodata", env=plain_environment())[0] == 0


@pytest.mark.parametrize(
    ("url", "source"),
    [
        ("https://git.example/picodata.git", "git+https://git.example/picodata.git"),
        ("git@git.example:db/picodata.git", "git+ssh://git@git.example:db/picodata.git"),
        ("git+file:///srv/picodata/", "git+file:///srv/picodata"),
        ("/usr", "git+file:///usr"),
    ],
)
def test_make_rockspec_writes_git_urls_as_luarocks_expects_them(tmp_path, url, source):
    make("rockspec", f"DIST={tmp_path}", f"URL={url}", "REF=v1")
    assert f"\nsource = {{url = [[{source}]], branch = [[v1]]}}\n" in (tmp_path / ROCKSPEC).read_text()
