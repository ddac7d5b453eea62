"""Certificates of instances: making them, mistakes in them, and their renewal while a cluster runs."""

import pathlib
import shutil
import ssl
import stat
import subprocess

import pytest

from harness import certificates, cli, http, pg, wait_until
from harness.backups import fail, succeed
from harness.workers import Worker


def openssl(*words):
    return subprocess.run(["openssl", *map(str, words)], capture_output=True, text=True, check=True).stdout


def test_certs_create_makes_a_ca_and_keeps_it_for_later_certificates(tmp_path):
    folder = tmp_path / "new" / "certs"
    made, _ = succeed("certs", "create", folder, "i1=db1.test,10.0.0.1,i2=::1", "i3=*.db.test")
    assert [pathlib.Path(it["certificate"]).name for it in made] == ["ca.crt", "i1.crt", "i2.crt", "i3.crt"]
    ca = (folder / "ca.crt").read_bytes()
    assert len(succeed("certs", "create", folder, "--client", "app")[0]) == 1 and (folder / "ca.crt").read_bytes() == ca
    for name, *checks in [
        ("i1", "-purpose", "sslserver", "-verify_hostname", "db1.test", "-verify_ip", "10.0.0.1"),
        ("i2", "-verify_ip", "::1"),
        ("i3", "-verify_hostname", "a.db.test"),
        ("app", "-purpose", "sslclient"),
    ]:
        openssl("verify", "-x509_strict", "-CAfile", folder / "ca.crt", *checks, folder / f"{name}.crt")
        assert stat.S_IMODE((folder / f"{name}.key").stat().st_mode) == 0o600


@pytest.mark.parametrize(
    ("words", "status", "message"),
    [
        ([], 2, "needs NAME=HOST"),
        (["ca=db1"], 2, "that of the CA"),
        (["a=db1", "a=db2"], 2, "a is named twice"),
        (["--client", "../a"], 2, "is not a name"),
        (["a=db1", "--days", "0"], 2, "from 1 to"),
        (["a=db1:3301"], 1, "without a port"),
        (["a="], 1, "neither a host name nor an IP address"),
        (["a=db1", "node=db2"], 1, "node.crt exists; add --renew"),
    ],
)
def test_certs_create_writes_nothing_after_a_mistake(tmp_path, words, status, message):
    certificates.for_loopback(tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    assert message in fail("certs", "create", tmp_path, *words, status=status)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_files_that_others_would_refuse_stop_a_start_and_name_the_cause(factory, tmp_path):
    good, other = certificates.for_loopback(tmp_path / "a", "far=db1.test", "--client", "app"), tmp_path / "b"
    certificates.for_loopback(other)
    host = "subjectAltName=IP:127.0.0.1"
    for number, (tls, words) in enumerate(
        [
            (good | {"key": f"{other}/node.key"}, "it is not the key of"),
            (good | {"ca": f"{other}/ca.crt"}, "is not signed by a trusted CA"),
            (certificates.option(tmp_path / "a", "far"), "is not for the host 127.0.0.1"),
            (certificates.option(tmp_path / "a", "app"), "lacks the extended key usage"),
            (certificates.signed_by_openssl(tmp_path / "a", "old", host, days=-1), "expired"),
            (good | pg.make_certificate(tmp_path, "own") | {"ca": f"{tmp_path}/own.crt"}, "is that of a CA"),
            (good | {"ca": f"{other}/missing.crt"}, "missing.crt cannot be used"),
        ]
    ):
        instance = factory.instance(f"case{number}", tls=tls).start()
        assert instance.exit_code() == 1 and words in instance.log()


def test_certificates_of_another_tool_need_no_extended_key_usage(factory, tmp_path):
    certificates.for_loopback(tmp_path)
    tls = certificates.signed_by_openssl(tmp_path, "plain", "subjectAltName=IP:127.0.0.1")
    factory.cluster(2, replication_factor=2, tls=tls).start().wait_in_sync()


def test_instances_with_different_cas_name_the_cause_on_both_sides(factory, tmp_path):
    cluster = factory.cluster(1, tls=certificates.for_loopback(tmp_path / "a")).start()
    stranger = cluster.add(tls=certificates.for_loopback(tmp_path / "b")).start()
    wait_until(lambda: "certificate is not signed by a trusted CA" in stranger.log(), "the cause on the new instance")
    wait_until(lambda: "does not trust the CA" in cluster[0].log(), "the cause on the member")
    assert len(cluster[0].status()["instances"]) == 1


def served_certificate(instance):
    return ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((instance.host, instance.port)))


def certificate_in(path):
    return ssl.PEM_cert_to_DER_cert(pathlib.Path(path).read_text())


@pytest.mark.no_errors
@pytest.mark.long_timers
def test_the_certificates_and_the_ca_are_replaced_without_a_restart(factory, tmp_path):
    tls, new = certificates.for_loopback(tmp_path / "old"), certificates.for_loopback(tmp_path / "new")
    cluster = factory.pairs(tls=tls)
    connection = cluster[1].connect()
    writer = Worker(lambda n: connection.call("picodata.crud.replace", ["t", [n % 100, n]]))
    writer.start()
    ca = pathlib.Path(tls["ca"])
    ca.write_text(ca.read_text() + pathlib.Path(new["ca"]).read_text())
    before = served_certificate(cluster[0])
    shutil.copy(new["certificate"], tls["certificate"])
    assert served_certificate(cluster[0]) == before
    wait_until(lambda: "the previous certificate stays in use" in cluster[0].log(), "a warning about the key")
    shutil.copy(new["key"], tls["key"])
    shutil.copy(new["ca"], tls["ca"])
    assert all(served_certificate(instance) == certificate_in(new["certificate"]) for instance in cluster)
    cluster.add(tls=new).start()
    cluster.wait_ready()
    writer.finish()
    assert writer.rounds > 0


def test_status_warns_before_a_certificate_expires_until_it_is_renewed(factory, tmp_path):
    tls = certificates.for_loopback(tmp_path, "--days", "3")
    certificates.create(tmp_path, "lasting=127.0.0.1")
    cluster = factory.cluster(2, tls=tls)
    cluster[0].config["tls"] = certificates.option(tmp_path, "lasting")
    http.with_http(cluster, tls=False).start()

    def warnings():
        return [warning for warning in cluster[0].status()["warnings"] if "certificate" in warning]

    [warning] = wait_until(warnings, "a warning")
    assert warning.startswith("the certificate of i2, or its CA, expires at 20")
    assert f"Warning: {warning}" in cli.run("status", cli.address(cluster[0]), "--tls-ca", tls["ca"])[1]
    pathlib.Path(tls["key"]).write_text("broken")
    http.wait_metric(cluster[1], "picodata_tls_certificate_stale", 1)
    certificates.for_loopback(tmp_path, "--renew")
    wait_until(lambda: not warnings(), "the warning to end")
    http.wait_metric(cluster[1], "picodata_tls_certificate_stale", 0)


def test_the_expiry_is_that_of_the_signing_ca_in_a_bundle_as_people_save_it(factory, tmp_path):
    ca = pg.make_certificate(tmp_path, "ca")
    tls = certificates.signed_by_openssl(tmp_path, "node", "subjectAltName=IP:127.0.0.1")
    other = pathlib.Path(certificates.for_loopback(tmp_path / "other")["ca"]).read_text()
    bundle = tmp_path / "bundle.crt"
    bundle.write_text(other.rstrip() + "\ufeff" + pathlib.Path(ca["certificate"]).read_text(), newline="\r\n")
    db = factory.instance(tls=tls | {"ca": str(bundle)})
    db.connector_options = {"ssl_ca_file": ca["certificate"]}
    db.start()
    wait_until(lambda: any("or its CA, expires" in warning for warning in db.status()["warnings"]), "a warning")


def test_a_renewal_needs_the_ca_and_keeps_the_modes_of_the_files(tmp_path):
    key = pathlib.Path(certificates.for_loopback(tmp_path)["key"])
    key.chmod(0o640)
    before = key.read_text()
    certificates.for_loopback(tmp_path, "--renew")
    assert key.read_text() != before and stat.S_IMODE(key.stat().st_mode) == 0o640
    for name in ("ca.key", "ca.crt"):
        (tmp_path / name).unlink()
        assert f"{name} is missing" in fail("certs", "create", tmp_path, "node=127.0.0.1", "--renew")


def test_a_start_deletes_no_file_in_the_place_of_its_sockets(factory, tmp_path):
    instance = factory.instance(tls=certificates.for_loopback(tmp_path))
    notes = pathlib.Path(instance.config["data_dir"]) / "sockets" / "notes.txt"
    notes.parent.mkdir(parents=True)
    notes.write_text("precious")
    assert instance.start().exit_code() == 1 and "it has the file notes.txt" in instance.log()
    assert notes.read_text() == "precious"
