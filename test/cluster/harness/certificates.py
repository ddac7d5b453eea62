"""Certificates for the option `tls`, made by `picodata certs create`."""

import atexit
import functools
import os
import pathlib
import shutil
import subprocess
import tempfile

from harness import network

PROGRAM = pathlib.Path(__file__).resolve().parents[3] / "lua" / "bin" / "picodata"
# The most hosts of a `Network`.
HOSTS_MAX = 32


def create(folder, *words):
    subprocess.run([PROGRAM, "certs", "create", folder, *words], check=True, stdout=subprocess.DEVNULL)


def option(folder, name):
    """Returns the option `tls` for a certificate in a folder."""
    return {"certificate": f"{folder}/{name}.crt", "key": f"{folder}/{name}.key", "ca": f"{folder}/ca.crt"}


def for_loopback(folder, *words):
    """Creates a certificate that all instances on loopback can share, and returns the option `tls`."""
    create(folder, "node=127.0.0.1,localhost", *words)
    return option(folder, "node")


def signed_by_openssl(folder, name, extension="keyUsage=digitalSignature", days=100):
    """Has openssl issue a certificate with the CA in a folder, and returns the option `tls`."""
    (folder / f"{name}.ext").write_text(extension)
    for command in [
        f"req -new -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key -out {name}.csr",
        f"x509 -req -in {name}.csr -CA ca.crt -CAkey ca.key -days {days} -extfile {name}.ext -out {name}.crt",
    ]:
        subprocess.run(["openssl", *command.split()], cwd=folder, check=True, capture_output=True)
    return option(folder, name)


@functools.cache
def default_option():
    """With PICODATA_TEST_TLS=1, the option `tls` of all instances whose test says nothing else. Otherwise None."""
    if os.environ.get("PICODATA_TEST_TLS") != "1":
        return None
    folder = tempfile.mkdtemp(prefix="picodata-certs-")
    atexit.register(shutil.rmtree, folder)
    create(folder, ",".join(["node=127.0.0.1", "localhost", *map(network.Network.address, range(HOSTS_MAX))]))
    return option(folder, "node")


def connector_options(tls):
    """Returns the options with which tarantool-python connects to an instance that has this option `tls`."""
    return {"transport": "ssl", "ssl_ca_file": tls["ca"]} if tls else {}
