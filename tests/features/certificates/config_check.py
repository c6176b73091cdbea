"""`ottla config check` rejects what `ottla serve` rejects, and both name the key, file or variable."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path

from cases import Case
from node import BROKER_NAME, Node, Section, cluster_sections, listener, ottla
from pki import Files, authority, hosts, issue

SECTIONS = ("tls", "kafka", "kafka.listener", "cluster", "admin")
"""Those that can name a certificate."""


def valid_files(home: Path) -> Files:
    return issue("broker", authority("root"), hosts("localhost", BROKER_NAME)).write(home)


def configured(home: Path, section: str, keys: Section, variables: Mapping[str, str] | None = None) -> Node:
    """A broker with TLS on every port, and `keys` added to one section."""
    sections = {
        "tls": valid_files(home).section(),
        "kafka": listener("SSL", client_certificates="required"),
        "kafka.listener": listener("SSL", name="SECOND", client_certificates="required"),
        "cluster": cluster_sections(1)[0],
        "admin": {"tls": True},
    }
    sections[section] |= keys
    sections["kafka"]["listener"] = [sections.pop("kafka.listener")]
    return Node(home, 1, variables, **sections)


def own_keys(section: str, files: Files) -> Section:
    return files.identity() if section == "admin" else files.section()


def expect_rejected(node: Node, *names: object, variables: Mapping[str, str] | None = None) -> None:
    """Both commands must fail with one of the names."""
    errors = {"serve": node.startup_error()}
    errors["config check"] = ottla("config", "check", node.file, variables=variables).failed()
    for command, error in errors.items():
        assert any(str(it) in error for it in names), f"`{command}` names none of {list(map(str, names))}: {error}"


def expect_accepted(node: Node, variables: Mapping[str, str] | None = None) -> None:
    ottla("config", "check", node.file, variables=variables).succeeded()
    assert not node.data_dir.exists(), "`config check` created the data directory"


def valid(home: Path, section: str) -> None:
    expect_accepted(configured(home, section, own_keys(section, valid_files(home))))


def missing(home: Path, section: str, key: str) -> None:
    keys = own_keys(section, valid_files(home))
    keys[key].unlink()
    expect_rejected(configured(home, section, keys), keys[key])


def mismatched(home: Path, section: str) -> None:
    keys = own_keys(section, valid_files(home)) | {"key": valid_files(home).key}
    expect_rejected(configured(home, section, keys), keys["key"], keys["cert"])


def not_for_brokers(home: Path) -> None:
    files = issue("server", authority("root"), hosts("localhost")).write(home)
    expect_rejected(configured(home, "tls", files.section()), "cluster.tls_name")


def bad_variable(home: Path, variable: str, value: object, *other_names: object) -> None:
    variables = {variable: str(value)}
    expect_rejected(configured(home, "tls", {}, variables), variable, *other_names, variables=variables)


def variable_overrides_a_missing_file(home: Path) -> None:
    files = valid_files(home)
    node = configured(home, "tls", files.section() | {"cert": home / "absent.crt"})
    expect_accepted(node, {"OTTLA_TLS_CERT": str(files.cert)})


def cases(home: Path) -> dict[str, Case]:
    found: dict[str, Case] = {}
    for section in SECTIONS:
        found[f"valid files in [{section}]"] = partial(valid, home, section)
        found[f"another certificate's key in [{section}]"] = partial(mismatched, home, section)
        for key in ("cert", "key") if section == "admin" else ("cert", "key", "ca"):
            found[f"a missing {section}.{key}"] = partial(missing, home, section, key)
    absent = home / "absent.crt"
    found |= {
        "a certificate that other brokers would reject": partial(not_for_brokers, home),
        "a variable with a bad value": partial(bad_variable, home, "OTTLA_TOPICS_PARTITIONS", "many"),
        "a variable that names a missing file": partial(bad_variable, home, "OTTLA_TLS_CERT", absent, absent),
        "a variable overrides a missing file": partial(variable_overrides_a_missing_file, home),
    }
    return {f"config check: {what}": case for what, case in found.items()}
