"""What is checked without a broker: checksums, the bill of materials, the crate, Debian's rules."""

from __future__ import annotations

import hashlib
import json
import re
from contextlib import ExitStack
from pathlib import Path

from made import Made, expect_in, run

from harness import programs
from harness.brokers import ROOT
from harness.table import expect

VALIDATORS = ("cyclonedx-python-lib[json-validation]==11.12.0", "kubernetes-validate==1.37.0")
VALIDATE_BOM = """
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_6).validate_str(sys.stdin.read()))
"""
SOURCE_OF_A_CRATE = re.compile(rb"/registry/src/[\w.-]+/([\w.+-]+)/src/")
"""As the binary names it where that crate may panic."""
EMBEDDED = re.compile(r'include(?:_str|_bytes)?!\(\s*(concat!\(env!\("CARGO_MANIFEST_DIR"\),\s*)?"([^"]+)"')


def unpack(archive: Path, home: Path) -> Path:
    """The one directory that an archive holds."""
    run("tar", "-xf", archive, "-C", home)
    (top,) = home.glob("ottla-*")
    return top


def the_checksums_name_every_package(made: Made, _home: Path, _after: ExitStack) -> None:
    checked = run("env", "-C", made.directory, "LC_ALL=C", "sha256sum", "--strict", "--check", "SHA256SUMS")
    kinds = ("*-linux-*.tar.gz", "*.deb", "*.crate", "*-chart.tgz", "*-image-*.tar.gz", "*.cdx.json")
    expect("checked", sorted(checked.splitlines()), sorted(f"{made.one(kind).name}: OK" for kind in kinds))


def the_bill_of_materials_names_what_is_linked(made: Made, home: Path, _after: ExitStack) -> None:
    text = made.one("*.cdx.json").read_text()
    run(programs.venv(*VALIDATORS) / "bin/python", "-c", VALIDATE_BOM, stdin=text)
    bom, binary = json.loads(text), (unpack(made.one("*-linux-*.tar.gz"), home) / "bin/ottla").read_bytes()
    expect(
        "the binary's hash", bom["metadata"]["component"]["hashes"][0]["content"], hashlib.sha256(binary).hexdigest()
    )
    listed = {f"{entry['name']}-{entry['version']}" for entry in bom["components"]}
    seen = {name.decode() for name in SOURCE_OF_A_CRATE.findall(binary)}
    expect("tokio shows in the binary", any(name.startswith("tokio-1.") for name in seen), True)
    expect("crates in the binary that are not listed", seen - listed, set())
    names = {entry["name"] for entry in bom["components"]}
    expect("crates of tests, macros and build scripts", names & {"rdkafka", "proptest", "shuttle", "syn", "cc"}, set())
    print(f"{len(listed)} components, {len(seen)} of which show in the binary")


def the_crate_has_what_the_sources_embed(made: Made, home: Path, _after: ExitStack) -> None:
    top = unpack(made.one("*.crate"), home)
    needed = [top / "Cargo.lock", top / "LICENSE"]
    for source in top.glob("src/**/*.rs"):
        for from_top, path in EMBEDDED.findall(source.read_text()):
            needed.append(Path(f"{top}{path}") if from_top else source.parent / path)
    expect("the generated code is found", any(file.parent.name == "proto" for file in needed), True)
    expect("missing files", [str(file) for file in needed if not file.is_file()], [])


def lintian_finds_nothing(made: Made, _home: Path, _after: ExitStack) -> None:
    run(programs.apt("lintian", "lintian"), "--allow-root", "--fail-on", "error,warning", made.one("*.deb"))


def cargo_installs_from_git_and_the_crate(made: Made, home: Path, _after: ExitStack) -> None:
    """The README's quick build, of the last commit and of the crate. The two share their compiled dependencies."""
    quick = ["--locked", "--profile", "quick", "--no-default-features", "--target-dir", home / "target"]
    sources = {"git": ("--git", ROOT.as_uri()), "crate": ("--path", unpack(made.one("*.crate"), home))}
    for name, source in sources.items():
        run("cargo", "install", *source, *quick, "--root", home / name, seconds=3600)
        expect_in(": ok", run(home / name / "bin/ottla", "config", "check", ROOT / "config/ottla.toml"))
