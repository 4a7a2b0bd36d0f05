"""Certificates as the authority of a company makes them, without the names that dkv adds."""

import subprocess

P_256 = "ec -pkeyopt ec_paramgen_curve:P-256"


def sign(authority, stem, common_name, other_name, key=P_256):
    """Writes `stem`.key and `stem`.pem. `authority` is a directory of `dkv.tls.issue`."""
    extensions = stem.with_suffix(".cnf")
    extensions.write_text(f"basicConstraints=CA:FALSE\nsubjectAltName={other_name}\n")
    # OpenSSL 1.1 cannot do both steps in one call.
    ask = ["openssl", "req", "-newkey", *key.split(), "-nodes"]
    ask += ["-subj", f"/CN={common_name}", "-keyout", f"{stem}.key"]
    issue = ["openssl", "x509", "-req", "-set_serial", "1", "-extfile", extensions]
    issue += ["-CA", authority / "authority.pem", "-CAkey", authority / "authority.key"]
    subprocess.run([*issue, "-out", f"{stem}.pem"], input=subprocess.check_output(ask), check=True)
