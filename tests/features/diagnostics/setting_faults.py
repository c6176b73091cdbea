"""Faults of the configuration, and of the files that it names."""

from __future__ import annotations

import os

from machine import DISK_CHECKS, PUBLIC, UNPRIVILEGED, Machine

from harness.table import expect

HURTING = (
    ("broker.durability", "page-cache", "durability", "power failure", 'durability = "fsync"'),
    ("topics.retention_ms", 604_800, "retention", "after 604 s", "retention_ms = 604800000"),
    ("limits.scrub_bytes_per_second", 0, "scrub", "go undetected", "scrub_bytes_per_second = 1048576"),
    ("transactions.verify_partitions", False, "verify-partitions", "hanging", "verify_partitions = true"),
    ("log.level", "info,ottla::raft=debug", "log-level", "slows the broker", 'level = "info"'),
    ("log.level", "error", "log-level", "warnings are not logged", 'level = "info"'),
    ("topics.replication_factor", 3, "replicas", "is 3", "replication_factor = 0"),
)


def values_that_hurt(machine: Machine) -> None:
    for key, value, check, seen, mend in HURTING:
        found = machine.doctor(machine.node({key: value})).names(f"{key} = {value}", check, "warning", seen, mend)
        expect(f"what {key} is found by", found.checks("note", "warning", "problem"), [check])
    node = machine.node()
    machine.started(node, broker_durability="page-cache")
    machine.doctor(node).names("set in the broker's environment alone", "durability", "warning", "page-cache", "fsync")
    machine.must("queue", "create", "jobs", "--no-backoff", "--brokers", node.address)
    machine.doctor(node).names("a queue without a back-off", "queues", "warning", "no back-off", "share.retry.backoff.ms=1000")


def mistakes(machine: Machine) -> None:
    node = machine.node({"kafka.lisen": "x"})
    found = machine.doctor(node).names("a misspelt key", "config", "problem", "did you mean `listen`", f"{node.file}:8")
    expect("the exit code", found.code, 2)
    expect("checks that pass without a configuration", found.checks("ok"), ["clock-sync", "map-count"])
    for words, told in ((["gone.toml"], "gone.toml"), (["/dev/stdin"], "not a regular file"), ([node.file, "--skip=x"], "seeds")):
        done = machine.ottla("doctor", "--config", *words)
        assert (done.returncode, done.stdout) == (2, "") and told in done.stderr, done


def open_ports(machine: Machine) -> None:
    node = machine.node()
    public = {"kafka.listen": f"{PUBLIC}:{node.port}", "admin.listen": f"0.0.0.0:{node.port + 2}"}
    found = machine.doctor(node.write(public))
    found.names("PLAINTEXT for other machines", "strangers", "problem", PUBLIC, "ottla cluster certs")
    found.names("0.0.0.0 without a token", "admin-port", "warning", "0.0.0.0", "token =")
    meant = machine.doctor(node.write(public | {"security.open": True}), "--strict")
    expect("what is meant", (meant.checks("note"), meant.code), (["admin-port", "strangers"], 0))
    jwks = {"oauth.jwks": f"http://127.0.0.1:{node.port + 3}/keys", "oauth.issuer": "i", "oauth.audience": ["a"]}
    found = machine.doctor(node.write(public | jwks | {"kafka.protocol": "SASL_PLAINTEXT"}))
    found.names("PLAIN without TLS", "cleartext", "warning", "passwords or tokens", "SASL_SSL").has("strangers", "ok")
    found.names("keys of tokens over HTTP", "cleartext", "warning", "oauth.jwks", "https")


def closed_broker(machine: Machine) -> None:
    certs, keys = machine.closed()
    node = machine.node(keys)
    broker = machine.started(node)
    expect("skipped, without any flag", machine.doctor(node).is_well().checks("skipped"), sorted(DISK_CHECKS))
    assert "WARN" not in broker.log(), broker.log()
    admin = ("--profile", certs / "admin.properties", "--brokers", node.address)
    shop = machine.file(machine.must("user", "set", "shop", *admin))
    without_rights = machine.doctor(node, "--user", "shop", "--password-file", shop).is_well()
    for check in ("health", "versions", "clock-skew", "acls", "replicas"):
        without_rights.has(check, "skipped")
    wrong = machine.doctor(node, "--user", "shop", "--password-file", machine.file("not this one"))
    expect("the exit code", wrong.names("a wrong password", "broker-answers", "problem", "shop", "credentials").code, 1)
    machine.must("acl", "enforce", "--off", *admin)
    machine.doctor(node).names("ACLs are turned off", "acls", "warning", "not enforced", "ottla acl enforce")


def certificates_and_secrets(machine: Machine) -> None:
    certs, keys = machine.closed(days=5)
    node, key = machine.node(keys), certs / "broker-1" / "tls.key"
    machine.doctor(node).names("valid for five days", "certificates", "warning", "tls.crt expires in", "cluster certs")
    found = machine.doctor(node, prefix=machine.shim(ahead_seconds=8 * 86_400))
    found.names("the same, eight days later", "certificates", "problem", "tls.crt expired 3 days ago", "cluster certs")
    key.chmod(0o644)
    machine.doctor(node).has("secret-modes", "ok")
    certs.chmod(0o755)
    machine.doctor(node).names("a key with mode 644", "secret-modes", "warning", str(key), f"chmod 600 {key}")
    node.data.mkdir()
    machine.after.callback(node.data.rmdir)
    os.chown(node.data, 65534, 65534)
    machine.doctor(node).names("only root can read one", "security-files", "problem", "admin.password", "chown nobody")
    machine.doctor(node, prefix=UNPRIVILEGED).has("security-files", "problem", "Permission denied")
    key.chmod(0o640)
    machine.doctor(node).names("only root's group can read a key", "security-files", "problem", str(key), "chown nobody")
    key.write_text((certs / "ca.key").read_text())
    machine.doctor(node).names("the key of another certificate", "security-files", "problem", "does not match any certificate", "file")
    machine.doctor(machine.node({"admin.token": "env:NOT_SET"})).has("security-files", "skipped", "admin.token")


def object_store(machine: Machine) -> None:
    store = machine.home / "store"
    node = machine.node({"storage.url": f"file://{store}"})
    store.write_text("")
    machine.doctor(node).names("a file in place of the directory", "object-store", "problem", str(store), "[storage]")
    store.unlink()
    store.mkdir()
    machine.doctor(node).has("object-store", "ok", "supports writes")


TESTS = (values_that_hurt, mistakes, open_ports, closed_broker, certificates_and_secrets, object_store)
