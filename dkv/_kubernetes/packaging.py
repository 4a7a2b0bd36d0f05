"""Packs the Helm chart, for `dkv files chart.tgz`.

The folder "chart" lacks two files that have their source elsewhere: the version and the alerts.
"""

import gzip
import io
import tarfile
from pathlib import Path

import dkv

SOURCE = Path(__file__).with_name("chart")
DESCRIPTION = f"""\
apiVersion: v2
name: dkv
description: A replicated key-value store that speaks the Redis protocol
version: {dkv.__version__}
appVersion: "{dkv.__version__}"
kubeVersion: ">=1.28.0-0"
"""


def packed_chart() -> bytes:
    """What `helm package` would write. The same version always gives the same bytes."""
    files = {
        "Chart.yaml": DESCRIPTION.encode(),
        "alerts.yml": Path(dkv.__file__).with_name("alerts.yml").read_bytes(),
    }
    for path in sorted(SOURCE.rglob("*.*")):
        files[path.relative_to(SOURCE).as_posix()] = path.read_bytes()
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(f"dkv/{name}")
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return gzip.compress(packed.getvalue(), mtime=0)
