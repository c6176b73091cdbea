"""The binaries of released versions, for tests of upgrades."""

from __future__ import annotations

import argparse
import hashlib
import lzma
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from . import programs

ROOT = programs.TESTS.parent
COMMITS = ("5cbd310", "512a19d", "1dd9cb9", "6928ea6", "b0c566e")
"""Oldest first."""
BEFORE_VERSION_17 = COMMITS[: COMMITS.index("b0c566e")]
"""Their clusters migrate while all brokers are stopped, and cannot go back."""
HELP = f"a path, `latest`, or one of {', '.join(COMMITS)}"


def binary(name: str) -> Path:
    """Returns a release's binary from $OTTLA_RELEASES, or else builds it. Any other name is the path of a binary."""
    commit = COMMITS[-1] if name == "latest" else name
    if commit not in COMMITS:
        if not (found := shutil.which(Path(name).resolve()) or shutil.which(name)):
            raise argparse.ArgumentTypeError(f"{name} is not an executable file; give {HELP}")
        return Path(found)

    folder = Path(os.environ.get("OTTLA_RELEASES") or ROOT.parent / "shared" / "releases")
    file = next((it for it in (folder / f"ottla-{commit}", folder / f"ottla-{commit}.xz") if it.exists()), None)
    origin = hashlib.sha256(file.read_bytes()).hexdigest()[:12] if file else "built"
    cached = programs.CACHE / f"ottla-{commit}-{origin}"
    with programs.locked(f"ottla-{commit}"), tempfile.TemporaryDirectory(dir=programs.CACHE) as home:
        if cached.exists():
            return cached
        if file:
            return unpack(file, Path(home)).rename(cached)
        print(f"Building {commit}, because it is not in {folder} (OTTLA_RELEASES)", file=sys.stderr)
        return build(commit, Path(home)).rename(cached)


def unpack(file: Path, home: Path) -> Path:
    unpacked = home / "ottla"
    try:
        unpacked.write_bytes(lzma.decompress(file.read_bytes()) if file.suffix == ".xz" else file.read_bytes())
    except lzma.LZMAError as error:
        raise SystemExit(f"cannot unpack {file}: {error}") from None
    unpacked.chmod(0o755)
    return unpacked


def build(commit: str, home: Path) -> Path:
    source = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if source.returncode != 0:
        raise SystemExit(f"cannot build {commit}: this needs a clone with its history (git fetch --unshallow)")
    subprocess.run(["tar", "-x"], cwd=home, input=source.stdout, check=True)
    # Full optimization would take several times as long, and changes no format.
    profile = {"CARGO_PROFILE_RELEASE_OPT_LEVEL": "1", "CARGO_PROFILE_RELEASE_LTO": "off"}
    environment = os.environ | profile | {"OTTLA_COMMIT": commit}
    command = ["cargo", "build", "--quiet", "--release", "--locked", "--bin", "ottla", "--target-dir", "target"]
    if commit == "b0c566e":
        # Only this release has them as optional features.
        command.append("--features=tables,amqp")
    subprocess.run(command, cwd=home, env=environment, check=True)
    return home / "target" / "release" / "ottla"
