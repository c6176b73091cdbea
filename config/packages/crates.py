"""Lists the third-party crates that are linked into the binary, as a bill of materials and as license texts.

When run as a script, it prints the license texts. The Containerfile does so with Debian's Python 3.11.
"""

from __future__ import annotations

import functools
import json
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[2]
TREE_LINE = re.compile(r"(?P<depth>\d+)(?P<name>\S+) v(?P<version>\S+)")
LICENSE_FILE = re.compile(r"licen[cs]e|copying|copyright|notice|unlicense", re.IGNORECASE)
C_LIBRARIES = {"tikv-jemalloc-sys": ("jemalloc", "BSD-2-Clause"), "zstd-sys": ("zstd", "BSD-3-Clause OR GPL-2.0-only")}
"""C libraries that crates bundle. The library's version follows the plus sign in the crate's version."""


@dataclass
class Crate:
    """A linked crate; `about` is its entry in `cargo metadata`."""

    about: dict[str, Any]
    needs: set[str] = field(default_factory=set)

    @property
    def url(self) -> str:
        return f"pkg:cargo/{self.about['name']}@{quote(self.about['version'])}"


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True)


@functools.cache
def linked() -> list[Crate]:
    """Ottla, then the third-party crates. All workspace crates count as Ottla, which inherits their dependencies.

    Unlike `cargo metadata`, `cargo tree` can omit the dependencies of tests, build scripts, macros and unused features.
    """
    host = output("rustc", "--print", "host-tuple").strip()
    metadata = json.loads(
        output("cargo", "metadata", "-q", "--locked", "--format-version=1", "--filter-platform", host)
    )
    known = {(about["name"], about["version"]): about for about in metadata["packages"]}
    options = ("--edges=normal,no-proc-macro", "--prefix=depth", "--color=never")
    tree = output("cargo", "tree", "-q", "--locked", "-p", "ottla", *options)
    crates: dict[tuple[str, str], Crate] = {}
    path: list[Crate] = []
    for line in tree.splitlines():
        found = TREE_LINE.match(line)
        if found is None:
            raise ValueError(f"unexpected line in the output of cargo tree: {line}")
        key = (found["name"], found["version"])
        is_internal = bool(path) and known[key]["id"] in metadata["workspace_members"]
        crate = path[0] if is_internal else crates.setdefault(key, Crate(known[key]))
        path[int(found["depth"]) :] = [crate]
        if len(path) > 1 and not is_internal:
            path[-2].needs.add(crate.url)
    return list(crates.values())


def component(crate: Crate, checksums: dict[tuple[str, str], str | None]) -> dict[str, Any]:
    name, version = crate.about["name"], crate.about["version"]
    entry: dict[str, Any] = {
        "type": "library",
        "bom-ref": crate.url,
        "purl": crate.url,
        "name": name,
        "version": version,
    }
    if license := crate.about["license"]:
        # Old crates write a slash for OR.
        entry["licenses"] = [{"expression": re.sub(r"\s*/\s*", " OR ", license)}]
    if checksum := checksums[name, version]:
        entry["hashes"] = [{"alg": "SHA-256", "content": checksum}]
    if repository := crate.about["repository"]:
        entry["externalReferences"] = [{"type": "vcs", "url": repository}]
    if name in C_LIBRARIES:
        library, license = C_LIBRARIES[name]
        inner = {"type": "library", "name": library, "version": version.partition("+")[2].removeprefix(f"{library}.")}
        entry["components"] = [inner | {"licenses": [{"expression": license}]}]
    return entry


def bill_of_materials(version: str, binary_sha256: str) -> dict[str, Any]:
    """CycloneDX 1.6."""
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}
    ottla, *others = (component(crate, checksums) for crate in linked())
    ottla |= {"type": "application", "version": version, "hashes": [{"alg": "SHA-256", "content": binary_sha256}]}
    std = {"type": "library", "name": "rust-std", "version": output("rustc", "--version").split()[1]}
    std["licenses"] = [{"expression": "MIT OR Apache-2.0"}]
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": ottla},
        "components": [*sorted(others, key=lambda entry: entry["purl"]), std],
        "dependencies": [{"ref": crate.url, "dependsOn": sorted(crate.needs)} for crate in linked()],
    }


def licenses() -> str:
    """Each crate's license, and then each text once, below the crates that have it."""
    heads = []
    texts: dict[str, list[str]] = {}
    for crate in sorted(linked()[1:], key=lambda crate: crate.url):
        name = f"{crate.about['name']} {crate.about['version']}"
        heads.append(f"{name}: {crate.about['license']}\n")
        home = Path(crate.about["manifest_path"]).parent
        for file in sorted([*home.glob("*"), *home.glob("*/*")]):
            if LICENSE_FILE.match(file.name) and file.is_file():
                texts.setdefault(file.read_text(errors="replace").strip(), []).append(name)
    rule = "=" * 79
    bodies = (f"\n{rule}\n" + "\n".join(dict.fromkeys(names)) + f"\n{rule}\n{text}\n" for text, names in texts.items())
    return "Ottla includes the following third-party libraries.\n\n" + "".join(heads) + "".join(bodies)


if __name__ == "__main__":
    sys.stdout.write(licenses())
