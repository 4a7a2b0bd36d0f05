"""Installs programs that Debian 12 lacks from conda-forge, each into its own folder of `build`."""

import fcntl
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

BUILD = Path(__file__).resolve().parents[1] / "build"


@dataclass(frozen=True)
class Program:
    name: str
    package: str
    folder: str

    @property
    def path(self) -> Path:
        return BUILD / self.folder / "bin" / self.name

    @property
    def is_available(self) -> bool:
        return self.path.exists() or bool(shutil.which("micromamba"))

    def install(self) -> Path:
        """Returns its path. Only the first call downloads it."""
        BUILD.mkdir(exist_ok=True)
        with (BUILD / f"{self.folder}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not self.path.exists():
                create = ["micromamba", "create", "-q", "-y", "-p", BUILD / self.folder]
                source = ["--override-channels", "-c", "conda-forge"]
                subprocess.run([*create, *source, self.package], check=True)
        return self.path
