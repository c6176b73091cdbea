"""What `ottla support bundle` has, and what it must not have."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

from machine import Machine, Node

from harness.table import expect

ALWAYS = {"contents.txt", "doctor.txt", "doctor.json", "config.txt", "system.txt", "data-dir.txt"}
OF_A_RUNNING_BROKER = {"metrics.txt", "cluster.json", "brokers.json", "topics.json", "groups.json", "transactions.json"}
HIDDEN = "h1dden"
"""A part of each secret and record that the tests choose."""


def packed(machine: Machine, node: Node, *more: object, prefix: tuple[str, ...] = ()) -> dict[str, str]:
    """The files of a new bundle by name."""
    output = machine.path("bundle")
    printed = machine.must("support", "bundle", "--config", node.file, "--output", output, *more, prefix=prefix)
    expect("the mode", output.stat().st_mode & 0o777, 0o600)
    files = {}
    with tarfile.open(output, "r:gz") as archive:
        for member in archive:
            content = archive.extractfile(member)
            assert content is not None, member
            files[Path(member.name).name] = content.read().decode()
    assert files["contents.txt"] in printed, printed
    expect("files that are not listed", [name for name in files if name not in printed], ["contents.txt"])
    return files


def lacks(files: dict[str, str], *secrets: str) -> None:
    for name, text in files.items():
        leaks = [line for line in text.splitlines() if any(secret in line for secret in (HIDDEN, *secrets))]
        assert not leaks, f"{name} has {leaks}"


def bundle_of_a_closed_broker(machine: Machine) -> None:
    certs, keys = machine.closed()
    node, password = machine.node(), (certs / "admin.password").read_text().strip()
    key_lines = (certs / "broker-1" / "tls.key").read_text().splitlines()
    collector = f"127.0.0.1:{node.port + 3}"
    keys |= {
        "admin.tls": True,
        "admin.token": "env:METRICS",
        "admin.otlp": f"http://{collector}/{HIDDEN}-path?key={HIDDEN}-query",
        "admin.otlp_authorization": f"file:~/{machine.file(f'Basic {HIDDEN}-basic').name}",
        "oauth.jwks": f"http://ann:{HIDDEN}-url@{collector}/keys",
        "oauth.issuer": "issuer",
        "oauth.audience": ["ottla"],
        "log.level": "debug",
    }
    node.write(keys).file.write_text(f"{node.file.read_text()}broker.rack = 'west'  # it was {HIDDEN}-comment\n")
    variables = (f"METRICS={HIDDEN}-token", f"OTHER={HIDDEN}-other", f"HOME={machine.home}")
    broker = machine.started(node, ("env", *variables), topics_partitions="2")
    admin = ("--profile", certs / "admin.properties", "--brokers", node.address)
    shop = machine.must("user", "set", "shop", *admin).strip()
    machine.must("topic", "create", "orders", "--config", "retention.bytes=123456789", *admin)
    records = ("--key", f"{HIDDEN}-key", "--header", f"h={HIDDEN}-header", "--transactional-id", "till")
    machine.must("produce", "orders", *records, *admin, stdin=f"{HIDDEN}-value\n")
    machine.must("group", "reset", "billing", "--topic", "orders", "--to", "start", "--apply", *admin)
    machine.must("queue", "create", "shipping", "--topic", "orders", *admin)

    said = [f"echo {password} {HIDDEN}-token {HIDDEN}-basic {HIDDEN}-own", f"password={HIDDEN}-unknown", *key_lines]
    journal = machine.programs(journalctl=f'echo "$1"; cat {machine.file(chr(10).join(said))}')
    segment = max(node.data.glob("topics/*/*/*.log"), key=lambda path: HIDDEN.encode() in path.read_bytes())
    logs = ("--log", broker.log_file, "--log", segment)
    files = packed(machine, node, *logs, prefix=(*journal, f"OTTLA_PASSWORD={HIDDEN}-own"))
    expect("the files", set(files), ALWAYS | OF_A_RUNNING_BROKER | {"journal.log", "file-1.log"})
    lacks(files, password, shop, *key_lines[1:-1])
    missing = files["contents.txt"].split("Could not be collected:\n")[1].splitlines()
    assert len(missing) == 1 and "file-2.log" in missing[0] and "not a text file" in missing[0], missing
    for name, text in (
        ("metrics.txt", "\nottla_"),
        ("journal.log", "--unit=ottla"),
        ("file-1.log", " ready kafka="),
        ("config.txt", 'broker.rack = "west"'),
        ("config.txt", 'topics.partitions = "2"  # the environment'),
        ("config.txt", f'oauth.jwks = "http://{collector}/'),
        ("data-dir.txt", segment.name),
        ("system.txt", "Max open files"),
        ("topics.json", '"retention.bytes": "123456789"'),
        ("groups.json", '"billing"'),
        ("groups.json", '"type": "share"'),
        ("groups.json", '"pending_dead_letters"'),
        ("transactions.json", '"till"'),
        ("brokers.json", '"started_ms"'),
        ("doctor.txt", "log-level"),
    ):
        assert text in files[name], f"{name} lacks {text}: {files[name][:2000]}"
    assert all(json.loads(text) for name, text in files.items() if name.endswith(".json"))

    broker.kill()
    files = packed(machine, node, "--log", broker.log_file)
    expect("the files of a broker that is down", set(files), ALWAYS | {"file-1.log"})
    lacks(files, password)
    for part in ("metrics.txt: no running broker", "the cluster state: no running broker", "journal.log: journalctl"):
        assert part in files["contents.txt"], files["contents.txt"]


def bundle_with_an_ephemeral_admin_port(machine: Machine) -> None:
    node = machine.node({"admin.listen": "127.0.0.1:0"})
    broker = machine.broker(node)
    broker.configure(admin_listen="127.0.0.1:0")
    broker.start()
    files = packed(machine, node)
    assert "127.0.0.1 (ephemeral port)" in files["doctor.txt"], files["doctor.txt"]
    assert "metrics.txt: admin.listen has no fixed port: set one" in files["contents.txt"], files["contents.txt"]


def bundle_of_a_file_that_does_not_load(machine: Machine) -> None:
    node = machine.node()
    node.data.mkdir()
    machine.after.callback(node.data.rmdir)
    for pasted in (
        f'security.admin_password = "{HIDDEN}"',
        f"security.admin_password = {HIDDEN}",
        f'security.password = "{HIDDEN}"',
        f'limits.fetch_bytes = "{HIDDEN}"',
        f'{HIDDEN}A = "x"\n[{HIDDEN}B]\nx = 1',
        f"{HIDDEN}==",
        f'broker.rack = "west\n{HIDDEN}',
        f'tls.key = """\n-----BEGIN PRIVATE KEY-----\n{HIDDEN}\n-----END PRIVATE KEY-----"""\ntls.cert = "{node.file}"',
        f'tls.key = "MC4C{HIDDEN * 20}=="\ntls.cert = "{node.file}"',
        f'admin.otlp = "http://ann:{HIDDEN}@127.0.0.1:{node.port + 3}/"',
        f'oauth.jwks = "https://ann:a/{HIDDEN} b@127.0.0.1:{node.port + 3}/"',
        f'cluster.seeds = [ # {HIDDEN}\n"ann:{HIDDEN}@127.0.0.1:1"]',
    ):
        node.write({}).file.write_text(f"{node.file.read_text()}{pasted}\n")
        refusal = machine.ottla("serve", "--config", node.file)
        assert refusal.returncode in (1, 2), refusal
        for leftover in node.data.iterdir():
            leftover.unlink()
        log = machine.file(refusal.stderr)
        wrong = ("env", f"OTTLA_LIMITS_IDLE_SECONDS={HIDDEN}") if "tls.key" not in pasted else ()
        files = packed(machine, node, "--data-dir", node.data, "--log", log, prefix=wrong)
        expect("the files", set(files), ALWAYS | {"file-1.log"})
        lacks(files)
        assert f'kafka.listen = "{node.address}"' in files["config.txt"], files["config.txt"]


def bundle_is_bounded_and_replaces_nothing(machine: Machine) -> None:
    node = machine.node()
    log = machine.file("".join(f"line {number:0100}\n" for number in range(20_000)))
    endless = machine.programs(journalctl="exec sleep 600")
    files = packed(machine, node, "--log", log, "--log-mebibytes", 1, "--timeout", 0.3, prefix=endless)
    lines = files["file-1.log"].splitlines()
    assert 9_000 < len(lines) < 10_000 and lines[1].startswith("line ") and lines[-1].endswith("19999"), lines[:2]
    assert "journalctl did not exit" in files["contents.txt"], files["contents.txt"]
    for words in (("--output", log), ("--output", "gone/b.tar.gz"), ("--log", "gone.log")):
        done = machine.ottla("support", "bundle", "--config", node.file, *words)
        assert done.returncode == 2 and str(words[1]).split("/")[0] in done.stderr, done
    assert log.read_text().startswith("line "), "the file that was there is replaced"
    full = machine.path("full")
    full.mkdir()
    machine.mount(full, "-t", "tmpfs", "-o", "size=4k", "tmpfs")
    done = machine.ottla("support", "bundle", "--config", node.file, "--log", log, "--output", full / "b.tar.gz")
    expect("on a full disk", (done.returncode, list(full.iterdir())), (1, []))


TESTS = (
    bundle_of_a_closed_broker,
    bundle_with_an_ephemeral_admin_port,
    bundle_of_a_file_that_does_not_load,
    bundle_is_bounded_and_replaces_nothing,
)
