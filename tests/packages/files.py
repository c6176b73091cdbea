"""What is checked without a broker: checksums, the bill of materials, the source tarball, Debian's rules."""

from __future__ import annotations

import hashlib
import json
import re
import tomllib
from contextlib import ExitStack
from pathlib import Path

from made import Made, expect_in, run
from tables_and_amqp import expect_amqp_opens, expect_table_is_written

from harness import programs
from harness.brokers import ROOT, Ottla, free_port
from harness.table import expect

VALIDATORS = ("cyclonedx-python-lib[json-validation]==11.14.0", "kubernetes-validate==1.37.0")
VALIDATE_BOM = """
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_6).validate_str(sys.stdin.read()))
"""
SOURCE_OF_A_CRATE = re.compile(rb"/registry/src/[\w.-]+/([\w.+-]+)/src/")
"""As the binary names it where that crate may panic."""
EMBEDDED = re.compile(r'include(?:_str|_bytes)?!\(\s*(concat!\(env!\("CARGO_MANIFEST_DIR"\),\s*)?"([^"]+)"')
LINKED_PATH = re.compile(r"\]\(([^\s:#@)]+)[#)]")
"""A Kerberos rule looks like a link, but contains an @."""
SOURCE_FILES = (".commit", ".gitignore", "Cargo.lock", "Cargo.toml", "LICENSE", "README.md")
SOURCE_DIRECTORIES = (".ci", ".github", "benches", "config", "docs", "proto", "src", "tests")


def unpack(archive: Path, home: Path) -> Path:
    """The one directory that an archive holds."""
    run("tar", "-xf", archive, "-C", home)
    (top,) = home.glob("ottla-*")
    return top


def the_checksums_name_every_package(made: Made, _home: Path, _after: ExitStack) -> None:
    checked = run("env", "-C", made.directory, "LC_ALL=C", "sha256sum", "--strict", "--check", "SHA256SUMS")
    kinds = ("*-linux-*.tar.gz", "*.deb", "*-source.tar.gz", "*-chart.tgz", "*-image-*.tar.gz", "*.cdx.json")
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
    if any(name.startswith("shuttle-") for name in seen):
        # The binary of `cargo test` also links the interleaving scheduler.
        tree = run("env", "-C", ROOT, "cargo", "tree", "--locked", "--prefix=none", "--edges=normal", "-p", "shuttle")
        seen -= {"{}-{}".format(*found) for found in re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE)} - listed
    expect("tokio shows in the binary", any(name.startswith("tokio-1.") for name in seen), True)
    expect("crates in the binary that are not listed", seen - listed, set())
    names = {entry["name"] for entry in bom["components"]}
    expect("crates of tests, macros and build scripts", names & {"rdkafka", "proptest", "shuttle", "syn", "cc"}, set())
    expect("the library that writes tables is listed", "parquet" in names, True)
    expect("workspace crates among the components", [name for name in names if name.startswith("ottla")], [])

    root = bom["metadata"]["component"]["bom-ref"]
    refs = {root, *(entry["bom-ref"] for entry in bom["components"] if "bom-ref" in entry)}
    graph = {entry["ref"]: entry["dependsOn"] for entry in bom["dependencies"]}
    expect("components that are not nodes of the graph, or vice versa", refs ^ graph.keys(), set())
    dependencies = {ref for needs in graph.values() for ref in needs}
    expect("dangling dependencies, and components that nothing depends on", dependencies ^ (refs - {root}), set())
    print(f"{len(listed)} components, {len(seen)} of which show in the binary")


def the_source_tarball_is_complete_and_reproducible(made: Made, home: Path, _after: ExitStack) -> None:
    archive = made.one("*-source.tar.gz")
    top = unpack(archive, home)
    expect("top-level entries", list(home.iterdir()), [top])
    expect("their contents", {it.name for it in top.iterdir()}, {*SOURCE_FILES, *SOURCE_DIRECTORIES})
    commit = (top / ".commit").read_text()
    expect(f"{commit!r} is a short commit id", bool(re.fullmatch(r"[0-9a-f]{7,}\n", commit)), True)

    needed = []
    for source in top.glob("src/**/*.rs"):
        crate = next(directory for directory in source.parents if (directory / "Cargo.toml").exists())
        for from_manifest, path in EMBEDDED.findall(source.read_text()):
            needed.append(Path(f"{crate}{path}") if from_manifest else source.parent / path)
    expect("the generated code is found", any(file.parent.name == "proto" for file in needed), True)
    expect("missing files", [str(file) for file in needed if not file.is_file()], [])

    locked = tomllib.loads((top / "Cargo.lock").read_text())["package"]
    manifests = [tomllib.loads(file.read_text()) for file in top.glob("**/Cargo.toml")]
    present = {manifest["package"]["name"] for manifest in manifests if "package" in manifest}
    expect("workspace crates without a manifest", {it["name"] for it in locked if "source" not in it} - present, set())

    # Packages from --packages may have been built from another commit.
    if not made.given:
        again = made.make("again", made.binary, "--only", "source") / archive.name
        expect("a second build is identical", again.read_bytes() == archive.read_bytes(), True)


def the_manual_has_live_links_and_executable_scripts(made: Made, home: Path, _after: ExitStack) -> None:
    run("dpkg-deb", "--extract", made.one("*.deb"), home / "deb")
    for prefix in (home / "deb/usr", unpack(made.one("*-linux-*.tar.gz"), home)):
        doc = prefix / "share/doc/ottla"
        targets = [page.parent / path for page in doc.rglob("*.md") for path in LINKED_PATH.findall(page.read_text())]
        expect("dead links", [str(target) for target in targets if not target.exists()], [])
        needed = {"install.md", "one-broker.yaml", "three-brokers.yaml", "ottla.service", "values.yaml"}
        expect("files that are no longer linked", needed - {target.name for target in targets}, set())
        scripts = [file for file in doc.rglob("*") if file.is_file() and file.read_bytes().startswith(b"#!")]
        expect("the modes of scripts", {file.stat().st_mode & 0o777 for file in scripts}, {0o755})


def lintian_finds_nothing(made: Made, _home: Path, _after: ExitStack) -> None:
    run(programs.apt("lintian", "lintian"), "--allow-root", "--fail-on", "error,warning", made.one("*.deb"))


def cargo_installs_from_git_and_source(made: Made, home: Path, after: ExitStack) -> None:
    """Quick builds of the last commit and of the source tarball. Both share dependencies."""
    quick = ["--locked", "--profile", "quick", "--no-default-features", "--target-dir", home / "target"]
    unpacked = unpack(made.one("*-source.tar.gz"), home)
    sources = {"git": ("--git", ROOT.as_uri(), "ottla"), "source": ("--path", unpacked)}
    for name, source in sources.items():
        run("cargo", "install", *source, *quick, "--root", home / name, seconds=3600)
        check_installed_binary(home / name / "bin/ottla", home / f"{name}-data", after)


def check_installed_binary(binary: Path, data: Path, after: ExitStack) -> None:
    expect_in(": ok", run(binary, "config", "check", ROOT / "config/ottla.toml"))

    amqp = f"127.0.0.1:{free_port()}"
    broker = Ottla(data, amqp_listen=amqp)
    after.callback(broker.remove)
    broker.binary = binary
    broker.start()

    expect_table_is_written("env", f"OTTLA_BROKERS={broker.bootstrap}", binary)
    expect_amqp_opens([], amqp)
    broker.stop()
