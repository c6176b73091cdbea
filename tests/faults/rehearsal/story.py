"""The operator's steps, from the first start of the last release to the restore."""

from __future__ import annotations

import time
from contextlib import ExitStack
from pathlib import Path

from harness.brokers import ottla_binary
from harness.login import Login
from harness.stores import Proxy, SeaweedFS

from . import observer
from .clients import SCHEMA, Clients
from .history import (
    DEAD_LETTERS,
    INTERNAL_TOPICS,
    JOBS,
    ORDERS,
    PARCELS,
    PARTITIONS,
    TENANT,
    TENANT_ADMIN,
    TOTALS,
    VIEW,
    WORKERS,
    History,
    Incident,
)
from .sites import CACHE_BYTES, RACKS, SEEDS, Primary, Site, say, wait_for
from .tenant_clients import TenantClients
from .transactions import Transactions

# Short intervals and small segments fit months of rolls, uploads and compactions into an hour.
INTERVALS = {"upload": 10, "backup": 5, "cleanup": 60}
SEGMENTS = "-c segment.bytes=1048576 -c segment.ms=60000 -c min.insync.replicas=2"
TIERED = "-c remote.storage.enable=true -c local.retention.ms=120000 -c retention.ms=-1"
TOPIC_OPTIONS = {
    ORDERS: f"{TIERED} -c ottla.value.schema.payload.validation=true",
    TOTALS: "-c cleanup.policy=compact -c delete.retention.ms=600000 -c min.compaction.lag.ms=150000",
    JOBS: TIERED,
    DEAD_LETTERS: f"{TIERED} -c errors.deadletterqueue.group.enable=true",
}
PROFILE = "links/primary.properties"


class Story:
    def __init__(self, home: Path, stack: ExitStack, port: int, history: History, seed: int) -> None:
        self.home, self.history = home, history
        self.store = stack.enter_context(Proxy(stack.enter_context(SeaweedFS(home / "store"))))
        storage = self.store.settings("shop") | {"storage_cache_bytes": str(CACHE_BYTES)}
        storage |= {f"storage_{task}_interval_seconds": str(seconds) for task, seconds in INTERVALS.items()}
        for name in ("primary", "links"):
            (home / name).mkdir()
        self.primary = Primary(home / "primary", stack, len(RACKS), port, **storage)
        self.standby = Site(home / "standby", 1, port + 400, cluster_seeds="", links_profiles_dir=f"{home}/links")
        self.restored = Site(home / "restored", len(RACKS), port + 450, **storage)
        stack.callback(self.standby.remove)
        stack.callback(self.restored.remove)
        self.clients = Clients(self.primary, history, seed)
        self.transactions = Transactions(self.primary, seed)
        stack.callback(self.transactions.remove)

    def install(self, release: Path) -> None:
        say("starting the last release")
        primary = self.primary
        primary.cli = release
        for number, broker in primary.brokers.items():
            broker.binary = release
            primary.open_amqp_port(number)
        primary.start()
        primary.wait_until_succeeds("cluster storage")
        for user in map(primary.user, ("shop", "link")):
            Login.drawn(user.authority, user.user, user.password_file)
            primary.run(f"user set {user.user} --new-password-file certs/{user.user}.password")
        resources = "--prefix --topic shop. --group shop. --transactional-id shop."
        primary.run(f"acl allow --principal shop --producer --consumer {resources}")
        primary.run("acl allow --principal link --operation Read DescribeConfigs --topic *")
        primary.run("acl allow --principal link --operation Describe --group * --cluster")
        primary.run(f"schema register {ORDERS}-value --type avro", SCHEMA)
        for topic, options in TOPIC_OPTIONS.items():
            primary.run(f"topic create {topic} --partitions {PARTITIONS[topic]} {SEGMENTS} {options}")
        primary.run(f"queue create {WORKERS} --topic {JOBS} --dead-letter {DEAD_LETTERS}")
        primary.cli = None
        self.transactions.start(f"{SEGMENTS} {TIERED}")
        self.clients.start()
        self.clients.wait_progress()
        for topic in INTERNAL_TOPICS:
            primary.run(f"topic alter {topic} --set segment.bytes=1048576")
        say(f"{len(primary.rack_violations())} partitions need the rack repair")

    def upgrade(self, release: Path) -> None:
        primary, began = self.primary, time.time()
        for direction, binary in (("forward", ottla_binary()), ("back", release), ("forward again", ottla_binary())):
            say(f"rolling {direction}")
            for number, broker in primary.brokers.items():
                primary.run(f"cluster can-stop {number} --wait")
                broker.stop()
                broker.binary = binary
                broker.start()
                self.clients.wait_progress()
            primary.wait_until_succeeds("cluster status")
            self.transactions.wait_progress()
        primary.wait_balanced()
        self.history.incidents.append(Incident("upgrade", primary.ids, began, ended=time.time(), healed=time.time()))

    def add_features(self) -> None:
        say("adding a table, and a tenant with a view and an AMQP queue")
        primary, admin = self.primary, self.primary.user(TENANT_ADMIN)
        primary.run(f"topic alter {ORDERS} --set ottla.table.enable=true --set ottla.table.commit.ms=10s")
        Login.drawn(admin.authority, admin.user, admin.password_file)
        name = TENANT_ADMIN.partition("@")[0]
        primary.run(f"tenant create {TENANT} --admin {name} --storage 1GiB --new-password-file {admin.password_file}")
        primary.run(f"view create {VIEW} --from {ORDERS} --filter @header.region=eu --to-tenant {TENANT}")
        options = f"--partitions {observer.PARCEL_PARTITIONS} {SEGMENTS} {TIERED}"
        primary.run(f"topic create {PARCELS} {options}", user=TENANT_ADMIN)
        primary.run(f"queue create {PARCELS} --topic {PARCELS} --jms", user=TENANT_ADMIN)
        TenantClients(self.clients).start()
        self.clients.wait_progress()

    def link(self) -> None:
        say("linking the standby")
        profile = self.primary.client_config("link") | {
            "schema.registry.url": ",".join(f"http://{self.primary.brokers[it].registry}" for it in SEEDS),
            "basic.auth.user.info": f"link:{self.primary.user('link').password}",
        }
        (self.home / PROFILE).write_text("".join(f"{name}={value}\n" for name, value in profile.items()))
        self.standby.start()
        self.standby.run("user set shop --new-password-file certs/shop.password")
        self.standby.run("link create primary --topics .*")
        self.standby.wait_until_succeeds("link describe primary")

    def back_up(self, plants_loss: bool) -> None:
        say("stopping the clients, with a backlog")
        primary, clients = self.primary, self.clients
        self.history.transactions = self.transactions.finish()
        self.history.audited_live = len(self.history.audited)
        clients.stop(clients.consuming)
        clients.wait_progress("produce")
        clients.stop(clients.producing)
        say(primary.run("cluster backup").strip())
        self.history.contents["primary"] = contents = observer.contents(primary)
        self.history.derived["primary"] = observer.derived(primary, self.store.store)

        wait_for("the standby's offsets", lambda: observer.committed_offsets(self.standby) != contents.offsets)
        self.standby.run(f"link verify primary --source-profile {PROFILE}")
        self.history.contents["standby"] = observer.contents(self.standby)
        self.standby.brokers[1].stop()

        if plants_loss:
            primary.run(f"topic trim {ORDERS} --partitions 0 --before 1")
            primary.run("cluster backup")
        say(primary.run("cluster storage"))
        primary.run("cluster erase --unknown --dry-run")
        primary.check_processes()
        for broker in primary.brokers.values():
            broker.kill()

    def restore(self) -> None:
        say("restoring onto empty disks")
        restored, clients = self.restored, self.clients
        for number in SEEDS:
            restored.open_amqp_port(number)
        restored.start()
        restored.run("cluster restore --take-over")
        self.history.contents["restored"] = observer.contents(restored)
        restored.wait_until_succeeds(f"table rebuild {ORDERS} --apply --yes")
        self.history.derived["restored"] = observer.derived(restored, self.store.store)

        say("resuming the clients")
        clients.site = restored
        clients.start()
        clients.wait_progress()
        clients.stop(clients.producing)
        wait_for("the backlog", lambda: {group: lag for group, lag in observer.lag(restored).items() if lag})
        wait_for("the AMQP queue", lambda: restored.report(f"queue describe {PARCELS}", TENANT_ADMIN)["pending"])
        clients.stop(clients.consuming)
        self.history.derived["final"] = observer.derived(restored, self.store.store)
        self.history.contents["final"] = observer.contents(restored)
        restored.wait_until_succeeds("cluster status")
        # Before the restore, this could have repaired the backup.
        restored.run("cluster verify --deep")
