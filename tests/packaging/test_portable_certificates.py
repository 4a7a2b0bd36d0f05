"""The portable wheel makes the same certificates as the Linux wheels."""

import pytest

import dkv
from dkv import _net
from dkv._portable import net

pytestmark = pytest.mark.slow
HOSTS = "127.0.0.1,::1,*.db.example.org"


def described(file):
    from cryptography import x509

    found = x509.load_pem_x509_certificate(file.read_bytes())
    days = round((found.not_valid_after_utc - found.not_valid_before_utc).total_seconds() / 86400)
    return found.subject, found.issuer, days, {one.oid: one for one in found.extensions}


@pytest.mark.parametrize(("first", "second"), [(net, _net), (_net, net)])
def test_both_wheels_make_the_same_certificates(first, second, tmp_path):
    (directory := tmp_path / "tls").mkdir()
    for name, hosts, days in (("n1", HOSTS, 30), ("client", None, 3650)):
        made = []
        for wheel in (first, second):
            wheel.issue_certificate(str(directory), name, hosts, bool(hosts), days)
            made.append(described(directory / f"{name}.pem"))
        assert made[0] == made[1]
    assert first.certificate_hosts(str(directory), "n1") == HOSTS
    assert {file.stat().st_mode & 0o777 for file in directory.glob("*.key")} == {0o600}
    with dkv.Cluster(1, directory=tmp_path, tls=True) as cluster:
        assert cluster.status()["n1"]

    with pytest.raises(dkv.InvalidArgumentError, match="host names are not allowed"):
        first.issue_certificate(str(directory), "n2", "a b", True, 1)
    (directory / "authority.key").unlink()
    with pytest.raises(dkv.InvalidArgumentError, match="is missing"):
        first.issue_certificate(str(directory), "n2", "", True, 1)


def test_the_error_names_the_missing_extra(tmp_path, monkeypatch):
    monkeypatch.setattr(net, "find_spec", lambda _: None)
    with pytest.raises(dkv.PreconditionError, match="extra `deploy`"):
        net.issue_certificate(str(tmp_path), "n1", "", True, 1)
