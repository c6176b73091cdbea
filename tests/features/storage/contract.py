"""Each kind of store works, and a broker with wrong settings says what is wrong and loses nothing."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from harness import stores
from harness.archives import PATIENCE_SECONDS, Prefix, wait_owned
from harness.brokers import Ottla
from harness.routes import Routes
from harness.table import eventually, expect
from ledger import Ledger
from testbed import MIB, Testbed, create_tiered, erase, local_bytes, ottla, ottla_json, storage_status

TOPIC = "events"
WRITTEN_BYTES, LOCAL_BYTES_MAX = 5 * MIB, 4 * MIB
WRONG_SECRET = "wrong-dummy-secret"
INVALID_CONFIG = 40


def doctor(broker: Ottla) -> tuple[str, str]:
    """The severity and the message of the doctor's finding about a running broker's store."""
    arguments = ["doctor", "--data-dir", str(broker.data_dir), "--skip", "disk-speed,sync-latency,clock-sync"]
    findings = ottla_json(broker.bootstrap, *arguments, codes=(0, 1))["findings"]
    (finding,) = (it for it in findings if it["check"] == "object-store")
    return finding["severity"], finding["message"]


def reads_from_store(broker: Ottla, prefix: Prefix, ledger: Ledger) -> None:
    """Waits until the oldest records are only in the store, and reads all records."""
    prefix.wait_uploaded(broker.bootstrap, TOPIC)
    directory = prefix.directory(broker.bootstrap, TOPIC)

    def excess() -> int:
        return max(0, local_bytes(broker, directory) - LOCAL_BYTES_MAX)

    eventually("local bytes beyond the limit", excess, 0, PATIENCE_SECONDS)
    ledger.check()
    expect("records were downloaded", broker.metric("ottla_storage_downloaded_bytes") > MIB, True)


def round_trip(testbed: Testbed, name: str, store: stores.Store, is_running: bool = False) -> None:
    with ExitStack() as stack:
        prefix = Prefix(store if is_running else stack.enter_context(store), "round-trip")
        broker = testbed.broker(name, store.settings(prefix.name))
        stack.callback(broker.kill)
        broker.start()
        wait_owned(broker.bootstrap)
        severity, message = doctor(broker)
        expect(f"the doctor says {message!r}", (severity, "supports writes" in message), ("ok", True))
        expect("what the doctor leaves behind", store.names(f"{prefix.name}/doctor/"), [])

        create_tiered(broker.bootstrap, TOPIC)
        ledger = Ledger(broker.bootstrap, TOPIC)
        ledger.write(WRITTEN_BYTES)
        reads_from_store(broker, prefix, ledger)
        directory = prefix.directory(broker.bootstrap, TOPIC)
        ottla(broker.bootstrap, "topic", "delete", TOPIC)
        expect("the topic is kept", erase(broker.bootstrap, "--deleted", "--topic", TOPIC, "--dry-run") > 0, True)
        erase(broker.bootstrap, "--deleted", "--topic", TOPIC)
        expect("objects of an erased topic", store.names(directory), [])


def survives(testbed: Testbed, name: str, wrong: dict[str, str], severity: str, advice: str) -> None:
    """Restarts a working broker with wrong settings, and then with the right ones again."""
    prefix = Prefix(testbed.s3, name)
    right = testbed.s3.settings(name)
    broker = testbed.broker(name, right)
    broker.start()
    wait_owned(broker.bootstrap)
    create_tiered(broker.bootstrap, TOPIC)
    broker.stop()

    broker.configure(**wrong)
    broker.start()
    ledger = Ledger(broker.bootstrap, TOPIC)
    ledger.write(WRITTEN_BYTES)
    found, message = doctor(broker)
    expect(f"the doctor says {message!r}", (found, advice in message), (severity, True))

    def overdue() -> list[str]:
        return [it["topic"] for it in storage_status(broker.bootstrap)["overdue"] if it["topic"] == TOPIC]

    eventually("topics with overdue uploads", overdue, [TOPIC], PATIENCE_SECONDS)
    status = ottla(broker.bootstrap, "cluster", "storage", codes=(1,))
    expect(f"the advice is in {status!r}", advice in status, True)
    expect("the metric shows overdue uploads", broker.metric("ottla_storage_overdue_partitions") > 0, True)
    expect("uploaded bytes", broker.samples("ottla_storage_uploaded_bytes"), [0.0])
    # The store has none of these records.
    ledger.check()
    output = message + status + json.dumps(storage_status(broker.bootstrap)) + broker.log()
    expect("a secret is shown", testbed.s3.SECRET_KEY in output, False)
    ledger.disconnect()
    broker.stop()

    broker.configure(**right)
    broker.start()
    reads_from_store(broker, prefix, ledger)
    wait_owned(broker.bootstrap)
    broker.stop()


def foreign_prefix(testbed: Testbed) -> None:
    prefix = Prefix(testbed.s3, "taken")
    settings = testbed.s3.settings(prefix.name)
    owner = testbed.broker("owner", settings)
    owner.start()
    wait_owned(owner.bootstrap)
    prefix.wait_quiet()
    owner.stop()
    before = prefix.sizes()
    survives(testbed, "foreign-prefix", {"storage_url": settings["storage_url"]}, "warning", "only reads")
    expect("the other cluster's objects", prefix.sizes(), before)


def impossible_configs(testbed: Testbed) -> None:
    broker = testbed.broker("configs", stores.Directory(testbed.home / "configs").settings("prefix"))
    broker.start()
    wait_owned(broker.bootstrap)
    cases = {
        "cleanup.policy": {"cleanup_policy": "compact"},
        "local.retention.bytes": {"retention_bytes": "1000", "local_retention_bytes": "2000"},
        "local.retention.ms": {"retention_ms": "1000", "local_retention_ms": "2000"},
    }
    with Routes(broker.bootstrap) as routes:
        for cause, configs in cases.items():
            try:
                routes.create_topic(TOPIC, 1, 1, remote_storage_enable="true", **configs)
            except ValueError as error:
                expect(str(error), (f"answers {INVALID_CONFIG}:" in str(error), cause in str(error)), (True, True))
            else:
                raise AssertionError(f"a tiered topic was created with {configs}")
    broker.stop()


def run(testbed: Testbed) -> None:
    s3, home = testbed.s3, testbed.home
    (secret := home / "wrong-secret").write_text(WRONG_SECRET)
    closed = testbed.stack.enter_context(stores.Proxy(s3))
    closed.refuse()
    mistakes = {
        "wrong-bucket": ("storage_url", "s3://missing/prefix", "bucket does not exist"),
        "wrong-key": ("storage_access_key", "nobody", "storage.access_key"),
        "wrong-secret": ("storage_secret_key", f"file:{secret}", "storage.secret_key"),
        "wrong-endpoint": ("storage_endpoint", f"http://127.0.0.1:{closed.port}", "storage.endpoint"),
    }
    steps = {"foreign-prefix": partial(foreign_prefix, testbed)}
    for name, (key, value, advice) in mistakes.items():
        steps[name] = partial(survives, testbed, name, {key: value}, "problem", advice)
    steps["s3"] = partial(round_trip, testbed, "s3", s3, is_running=True)
    steps["directory"] = partial(round_trip, testbed, "directory", stores.Directory(home / "directory"))
    steps["impossible-configs"] = partial(impossible_configs, testbed)
    if testbed.options.emulators:
        steps["azure"] = partial(round_trip, testbed, "azure", stores.Azurite(home / "azure"))
    # The steps mostly wait.
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(testbed.step, steps, steps.values()))
