"""Fails over between two secured Ottla clusters and back, twice, with the commands of docs/guides/failover.md."""

from __future__ import annotations

import json
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import count, product
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from features.migration.clusters import GUIDE, SECONDS, Shell, password, scripts
from harness.cluster import Cluster
from harness.table import expect

from .clusters import OTTLA_SECURED, PARTITIONS, POLL_SECONDS, Endpoint, guide, properties
from .load import ROUND_SECONDS
from .records import read, write_one

PLAIN, TRANSACTIONAL, COMPACTED = TOPICS = ("plain", "orders", "compacted")
CONSUMED = (PLAIN, TRANSACTIONAL)
GROUP = "billing"
CYCLES = (1, 2)
ABANDONED_SECONDS = 20
"""The timeout of the transaction that stays open. The reversal waits for it."""


def commands(heading: str) -> list[str]:
    return scripts(heading, GUIDE.with_name("failover.md"))


class Sites(Shell):
    """Starts the clusters `east` and `west`. Each has a profile of its name, and may have a link of the other's."""

    def __init__(self, home: Path, stack: ExitStack, port: int) -> None:
        super().__init__(home)
        self.stack, self.began = stack, time.monotonic()
        self.clusters: dict[str, Cluster] = {}
        for user in ("admin", "link", "shop"):
            (home / f"{user}.password").write_text(password(user))
        self.sh("ottla cluster certs --dir certs --broker={1,2,3}=127.0.0.1; mkdir links")
        self.east, self.west = self.start("east", port), self.start("west", port + 20)

    def start(self, name: str, port: int) -> Endpoint:
        cluster = self.clusters[name] = Cluster(self.home / f"cluster-{name}", 3, port)
        secured = {number: f"127.0.0.1:{port + OTTLA_SECURED + number}" for number in cluster.ids}
        for number, broker in cluster.brokers.items():
            broker.configure(
                kafka_listener_secured_listen=secured[number],
                kafka_listener_secured_protocol="SASL_SSL",
                tls_dir=f"{self.home}/certs/broker-{number}",
                security_admin_password=f"file:{self.home}/admin.password",
                security_super_users="User:ANONYMOUS",
                groups_initial_rebalance_delay_ms="0",
                links_profiles_dir=f"{self.home}/links",
            )
        self.stack.callback(cluster.remove)
        cluster.start()
        endpoint = Endpoint(self.home, cluster.bootstrap, ",".join(secured.values()))
        (self.home / "links" / f"{name}.properties").write_text(properties(endpoint.java("link")))
        self.sh(f"""
            ottla profile create {name} --brokers {endpoint.secured} --tls-ca certs/ca.crt \
                --user admin --password-file admin.password
            for user in link shop; do ottla user set $user --new-password-file $user.password --profile {name}; done
        """)
        return endpoint

    def kill(self, name: str) -> None:
        for broker in self.clusters[name].brokers.values():
            broker.kill()

    def restart(self, name: str) -> None:
        self.clusters[name].start()
        for topic in TOPICS:
            self.clusters[name].wait_led(topic, PARTITIONS)

    def link_in(self, name: str) -> dict:
        (other,) = self.clusters.keys() - {name}
        return self.json(f"ottla link describe {other} --profile {name} --timeout 60", None)

    def wait_state(self, name: str, state: str) -> None:
        def states() -> tuple[list[str], dict[str, str]]:
            link = self.link_in(name)
            return link["problems"], {it["topic"]: it["progress"]["state"] for it in link["mirrors"]}

        self.until(f"problems and states in {name}", states, ([], dict.fromkeys(TOPICS, state)))

    def verify(self, standby: str, active: str) -> None:
        self.wait_state(standby, "mirroring")
        self.wait_state(active, "promoted")
        results = self.json(f"ottla link verify {active} --source-profile {active} --profile {standby} --timeout 60")
        expect("verify", {it["topic"]: it["result"] for it in results}, dict.fromkeys(TOPICS, "equal"))

    def acls(self, name: str) -> set[str]:
        return {" ".join(line.split()) for line in self.sh(f"ottla acl list --profile {name}").splitlines()}

    def check_processes(self) -> None:
        for name, cluster in self.clusters.items():
            for number, broker in cluster.brokers.items():
                assert broker.exit_code(0) in (None, -9), f"{name} {number} has ended:\n{broker.log()[-3000:]}"

    def until(self, what: str, get: Callable[[], object], wanted: object = True) -> None:
        deadline = time.monotonic() + SECONDS
        while (got := get()) != wanted:
            self.check_processes()
            assert time.monotonic() < deadline, f"{what}: got {got}, wanted {wanted}"
            time.sleep(POLL_SECONDS)

    def passed(self, what: str) -> None:
        print(f"ok {time.monotonic() - self.began:5.1f} s  {what}", flush=True)


class Application:
    """Producers and consumers that move between the clusters. Every value is unique."""

    def __init__(self, sites: Sites) -> None:
        self.sites, self.numbers, self.rounds, self.starts = sites, count(), 0, 0
        self.acknowledged: dict[str, dict[bytes, bytes]] = defaultdict(dict)
        """Each topic's latest value for each key. Keys repeat only in the compacted topic."""
        self.aborted: set[bytes] = set()
        self.exported: dict[str, set[bytes]] = defaultdict(set)
        self.consumed: dict[str, set[bytes]] = {GROUP: set(), "standalone": set()}
        self.positions = dict.fromkeys(product(CONSUMED, range(PARTITIONS)), 0)
        """The offsets that the standalone consumer stores."""

    def send(self, producer: Producer, topic: str) -> dict[bytes, bytes]:
        sent, errors = {}, []

        def on_delivery(error: KafkaError | None, _: Message) -> None:
            errors.extend([error] if error else [])

        for index in range(4 * PARTITIONS):
            value = f"{topic} {next(self.numbers)}".encode()
            key = f"{self.starts}-{index}".encode() if topic == COMPACTED and index % 2 else value
            producer.produce(topic, value, key, index % PARTITIONS, on_delivery=on_delivery)
            sent[key] = value
        expect(f"unsent records of {topic}, and errors", (producer.flush(SECONDS), errors), (0, []))
        return sent

    def begin(self, producer: Producer) -> dict[bytes, bytes]:
        producer.begin_transaction()
        return self.send(producer, TRANSACTIONAL)

    def commit(self, producer: Producer, sent: dict[bytes, bytes]) -> None:
        producer.commit_transaction(SECONDS)
        self.acknowledged[TRANSACTIONAL].update(sent)

    def poll(self, name: str, consumer: Consumer) -> list[Message]:
        messages = consumer.consume(10_000, 0.02)
        expect(f"errors of consumer {name}", [it.error() for it in messages if it.error()], [])
        self.consumed[name].update(it.value() for it in messages)
        return messages

    def work(self, cluster: Endpoint, stopping: threading.Event) -> None:
        settings = cluster.librdkafka() | {"enable.auto.commit": False, "auto.offset.reset": "error"}
        with (
            closing(Consumer(settings | {"group.id": GROUP})) as member,
            closing(Consumer(settings | {"group.id": "standalone"})) as standalone,
        ):
            member.subscribe(list(CONSUMED))
            standalone.assign([TopicPartition(*it, offset) for it, offset in self.positions.items()])
            idempotent = Producer(cluster.librdkafka() | {"enable.idempotence": True})
            transactional = transactional_producer(cluster, "shop")
            while not stopping.wait(ROUND_SECONDS):
                sent = self.begin(transactional)
                for topic in (PLAIN, COMPACTED):
                    self.acknowledged[topic].update(self.send(idempotent, topic))
                if self.rounds % 3 == 1:
                    transactional.abort_transaction(SECONDS)
                    self.aborted.update(sent.values())
                else:
                    self.commit(transactional, sent)

                if self.poll(GROUP, member):
                    member.commit(asynchronous=False)
                for it in self.poll("standalone", standalone):
                    self.positions[it.topic(), it.partition()] = it.offset() + 1
                self.rounds += 1

    @contextmanager
    def running(self, cluster: Endpoint) -> Iterator[None]:
        self.starts += 1
        stopping = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            self.worker = pool.submit(self.work, cluster, stopping)
            try:
                self.wait_progress(*CONSUMED)
                yield
            finally:
                stopping.set()
            self.worker.result()

    def wait_progress(self, *topics: str) -> None:
        """Waits until new records are written, and both consumers have read those in the topics."""

        def values() -> set[bytes]:
            return set().union(*(self.acknowledged[topic].copy().values() for topic in topics))

        earlier, rounds = values(), self.rounds
        self.until("the producers make progress", lambda: self.rounds > rounds + 3)
        self.wait_consumed(values() - earlier)

    def wait_consumed(self, values: set[bytes]) -> None:
        def unread() -> dict[str, list[bytes]]:
            return {name: sorted(values - seen)[:5] for name, seen in self.consumed.items()}

        self.until("unread records", unread, {name: [] for name in self.consumed})

    def until(self, what: str, get: Callable[[], object], wanted: object = True) -> None:
        """Raises the clients' error as soon as there is one."""
        self.sites.until(what, lambda: self.worker.result() if self.worker.done() else get(), wanted)


def transactional_producer(cluster: Endpoint, name: str, seconds: int = 600) -> Producer:
    producer = Producer(cluster.librdkafka() | {"transactional.id": name, "transaction.timeout.ms": seconds * 1000})
    producer.init_transactions(SECONDS)
    return producer


def has_reached(offsets: list[int], wanted: list[int]) -> bool:
    return len(offsets) == len(wanted) and all(got >= it for got, it in zip(offsets, wanted, strict=True))


def group_offsets(sites: Sites, cluster: Endpoint, topic: str) -> list[int]:
    found: list[int] = []
    sites.until("the group's offsets", lambda: found.extend(cluster.committed(GROUP, topic)) or len(found), PARTITIONS)
    return found


def prepare(sites: Sites) -> None:
    permit, _ = guide("Create a link")
    revoked = " ".join(f"--principal {when}-{cycle}" for when in ("early", "late") for cycle in CYCLES)
    sites.sh(f"""
        export OTTLA_PROFILE=east
        {permit.replace("kafka.properties", "east")}
        ottla acl allow --principal shop --operation All --topic '*' --group '*' --transactional-id '*'
        ottla acl allow {revoked} --operation Read --topic {TRANSACTIONAL} --group {GROUP}
        ottla topic create {PLAIN} {TRANSACTIONAL} --partitions {PARTITIONS} --timeout 60
        ottla topic create {COMPACTED} --partitions {PARTITIONS} --timeout 60 --config cleanup.policy=compact
        ottla group reset {GROUP} --topics {",".join(CONSUMED)} --to 0 --apply --timeout 60
        ottla link create east --topics '.*' --profile west --timeout 60
    """)
    sites.wait_state("west", "mirroring")


def lose_east(sites: Sites, application: Application, by_pause: bool) -> None:
    """Leaves west behind, with two open transactions, of which east has committed one."""
    east, west = sites.east, sites.west
    with application.running(east):
        committed = group_offsets(sites, east, PLAIN)
        sites.until("the group is synced", lambda: has_reached(west.committed(GROUP, PLAIN), committed))
        late = transactional_producer(east, "late")
        abandoned = transactional_producer(east, "abandoned", ABANDONED_SECONDS)
        sent = application.begin(late)
        application.aborted.update(application.begin(abandoned).values())
        ends = east.offsets(TRANSACTIONAL)
        sites.until("the open transactions are mirrored", lambda: has_reached(west.offsets(TRANSACTIONAL), ends))

        if by_pause:
            sites.sh("ottla link pause east --profile west")
            sites.wait_state("west", "paused")
        else:
            sites.kill("west")
        # A fetch that was in flight returns at most these records.
        application.wait_progress(PLAIN)
        application.commit(late, sent)
        application.wait_progress(PLAIN)
    sites.kill("east")
    if by_pause:
        sites.sh("ottla link resume east --profile west")
    else:
        sites.restart("west")


def fail_over(sites: Sites, application: Application) -> None:
    (command,) = (it for it in commands("Fail over") if "--apply" in it)
    plans = sites.json(f"{command} --timeout 60")["plans"]
    expect("partitions", {topic: len(it) for topic, it in plans.items()}, dict.fromkeys(TOPICS, PARTITIONS))
    assert all(len(it["aborted"]) >= 2 for it in plans[TRANSACTIONAL]), plans
    for it in plans[PLAIN]:
        position = application.positions[PLAIN, it["partition"]]
        assert it["mirrored_end"] < position < it["gap_end"], f"the stored offset {position} is outside the gap: {it}"


def revoke(sites: Sites, name: str, user: str) -> None:
    sites.sh(f"ottla acl delete --principal {user} --yes --profile {name}")


def bring_east_back(sites: Sites) -> None:
    def has_compared() -> bool:
        link = sites.link_in("west")
        acls = link["syncs"].get("acls", {})
        is_synced = not acls.get("problem") and acls.get("age_ms", 0) < (time.monotonic() - began) * 1000
        return is_synced and all(it["late_offsets"] for it in link["mirrors"])

    began = time.monotonic()
    sites.restart("east")
    sites.until("west has read east's ACLs and end offsets", has_compared)


def reverse_east(sites: Sites, application: Application) -> None:
    reverse, append, _, _ = commands("Fail back")
    sites.sh(f"ottla topic compact {COMPACTED} --profile west --timeout 60\n{reverse} --timeout 60")
    export = sites.home / "unmirrored.jsonl"
    records = [json.loads(line) for line in export.read_text().splitlines()]
    export.rename(export.with_stem(f"unmirrored-{application.starts}"))
    expect("exported topics", {it["topic"] for it in records}, set(TOPICS))
    for it in records:
        application.exported[it["topic"]].add(it["value"].encode())

    # This file replaces the guide's jq filter.
    lines = (f"{json.dumps(it)}\n" for it in records if it["topic"] == TRANSACTIONAL)
    (sites.home / "selected.jsonl").write_text("".join(lines))
    sites.sh(f"{append.split('|')[1]} --timeout 60 < selected.jsonl")
    sites.verify("east", "west")
    expect("a write to the old source", write_one(sites.east, PLAIN), "POLICY_VIOLATION")


def fail_back(sites: Sites, with_fence: bool) -> None:
    _, _, promote, reverse = commands("Fail back")
    sites.sh(f"{promote} --wait 100 --timeout 60 {'--fence --source-profile west' if with_fence else ''}")
    if with_fence:
        expect("a fenced write", write_one(sites.west, PLAIN), "TOPIC_AUTHORIZATION_FAILED")
    for topic in CONSUMED:
        expect(f"group offsets of {topic}", *(group_offsets(sites, it, topic) for it in (sites.east, sites.west)))
    warnings = sites.json(f"{reverse} --timeout 60")["warnings"]
    expect("topics that are copied again", [it for it in warnings if "copied again" in it], [])
    sites.verify("west", "east")


def check_acls(sites: Sites, name: str, wanted: set[str]) -> None:
    found = sites.acls(name)
    expect(f"extra and missing ACLs in {name}", (found - wanted, wanted - found), (set(), set()))


def check_records(cluster: Endpoint, application: Application) -> None:
    for topic, records in read(cluster, *TOPICS).items():
        stored, exported = Counter(it.value for it in records), application.exported[topic]
        kept = stored.keys() | exported
        expect(f"lost records of {topic}", set(application.acknowledged[topic].values()) - kept, set())
        expect(f"aborted records of {topic}", application.aborted & kept, set())
        expect(f"duplicates in {topic}", [value for value, times in stored.items() if times > 1], [])
        appended = exported if topic == TRANSACTIONAL else set()
        expect(f"exported records in {topic}", exported & stored.keys(), appended)
    for name, seen in application.consumed.items():
        expect(f"aborted records that consumer {name} has read", application.aborted & seen, set())


def run(sites: Sites) -> None:
    prepare(sites)
    application, acls = Application(sites), sites.acls("east")
    sites.passed("west mirrors east")
    for cycle in CYCLES:
        lose_east(sites, application, by_pause=cycle == 1)
        fail_over(sites, application)
        with application.running(sites.west):
            sites.passed(f"failover {cycle}: the clients continue on west")
            revoke(sites, "west", f"early-{cycle}")
            acls = {it for it in acls if f"early-{cycle}" not in it}
            bring_east_back(sites)
            reverse_east(sites, application)
            check_acls(sites, "west", acls)
            sites.passed("east has exported its unmirrored records, and mirrors west")

            if cycle == 1:
                # A new link removes no ACL that was revoked before its first sync.
                sites.until("the warning", lambda: any("revoked" in it for it in sites.link_in("east")["warnings"]))
                revoke(sites, "east", "early-1")
            revoke(sites, "west", f"late-{cycle}")
            acls = {it for it in acls if f"late-{cycle}" not in it}
        fail_back(sites, with_fence=cycle == 1)
        for name in sites.clusters:
            check_acls(sites, name, acls)
        sites.passed("east is active again, and no fence or revoked ACL remains")

    with application.running(sites.east):
        application.wait_consumed({it.value for records in read(sites.east, *CONSUMED).values() for it in records})
    sites.verify("west", "east")
    for name, cluster in (("east", sites.east), ("west", sites.west)):
        check_records(cluster, application)
        check_acls(sites, name, acls)
    kept, exported = (sum(map(len, it.values())) for it in (application.acknowledged, application.exported))
    sites.passed(f"none of {kept} acknowledged records is lost or skipped, and the exports have {exported} records")
