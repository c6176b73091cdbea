"""An open cluster is closed under load, as docs/guides/security.md tells it. Then certificates and passwords are replaced."""

from __future__ import annotations

import contextlib
import json
import shutil
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from harness import access, check, moves
from harness.cluster import Cluster
from harness.commits import PASSING
from harness.load import Ledger, Load
from harness.login import Login, trusting
from harness.measure import run_ottla
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import LoginRefused, Wire

from .forming import say
from .records import REPLICAS, Settings

TOPIC, PARTITIONS, A_SECOND = "orders", 6, 200
GROUP, AUDIT = "billing", "audit"
WRITER, READER, GUEST = "shop", "accounts", "guest"
HOST, SECURE_PORTS = "127.0.0.1", 200
PATIENCE = 60.0
NOT_AUTHORIZED = 29
SUSPICIONS = "ottla_cluster_suspicions"
NO_ADMINISTRATOR = "Enforcing ACLs would leave no user able to change them"
HTTP2_HELLO = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
"""What a broker sends first to another: the preface, and empty settings. The other answers with its settings."""
HTTP2_SETTINGS = b"\4"

PLAIN_LISTENER = """\
[kafka]
listen = "{plain}"
"""
CLOSED = """\
[[kafka.listener]]
listen = "{secure}"
protocol = "SASL_SSL"
[cluster]
tls = "{between}"
[tls]
dir = "{certificates}"
[security]
admin_password = "file:{password}"
[audit]
topic = "{audit}"
"""


class Member(check.Reader):
    """The only member of the group. It goes on at the offsets that the member before has committed."""

    def open(self, config: dict[str, object]) -> Consumer:
        consumer = Consumer(config | {"group.id": GROUP, "auto.offset.reset": "earliest"})
        consumer.subscribe([self.topic])
        return consumer

    def poll(self) -> None:
        """Waits for each commit: those by a timer would pile up on a busy machine."""
        before = sum(map(len, self.held))
        super().poll()
        if sum(map(len, self.held)) > before:
            self.commit()

    def commit(self) -> KafkaError | None:
        offsets = [TopicPartition(self.topic, partition, len(held)) for partition, held in enumerate(self.held)]
        try:
            self.consumer.commit(offsets=offsets, asynchronous=False)
        except KafkaException as failure:
            if failure.args[0].code() not in PASSING:
                raise
            return failure.args[0]
        return None

    def close(self) -> None:
        """A commit fails if the coordinator has just moved, and the next member must find the last one."""
        eventually("the error of the last commit", self.commit, None, PATIENCE)
        super().close()


class Application:
    """A producer and a consumer group, which are deployed anew when their settings change."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.loads = [self.produce(0, None)]
        self.following = check.Following(Member(cluster.bootstrap, TOPIC, PARTITIONS))

    def produce(self, number: int, login: Login | None) -> Load:
        log = self.cluster.home / f"log-producer-{number}"
        return Load(self.cluster.bootstrap, TOPIC, PARTITIONS, 1, A_SECOND, log, number, login).start()

    def deploy(self, writer: Login, reader: Login) -> None:
        """The new producer begins before the old one ends, so the load never pauses."""
        self.loads.append(self.produce(len(self.loads), writer))
        self.loads[-1].wait_acked(PARTITIONS, PATIENCE)
        self.loads[-2].finish(PATIENCE)
        self.loads[-2].abandon()
        held = self.following.finish([0] * PARTITIONS)
        member = Member(self.cluster.bootstrap, TOPIC, PARTITIONS, login=reader)
        member.held = held
        self.following = check.Following(member)

    def failures(self) -> list[str]:
        of_producers = [failure for load in self.loads for failure in load.ledger.refused + load.ledger.fatal]
        return of_producers + ([repr(self.following.failure)] if self.following.failure else [])

    def goes_on(self, after: str) -> None:
        """In each partition, a record that is sent from now on must reach the group."""
        ledger, held, number = self.loads[-1].ledger, self.following.reader.held, len(self.loads) - 1
        sent = [len(ledger.offsets.get((number, partition), ())) for partition in range(PARTITIONS)]

        def has_arrived(partition: int) -> bool:
            offsets = ledger.offsets.get((number, partition), ())[sent[partition] :]
            return bool(offsets) and 0 <= offsets[0] < len(held[partition])

        def waiting() -> list[int]:
            expect(f"failed requests after {after}", self.failures(), [])
            return [partition for partition in range(PARTITIONS) if not has_arrived(partition)]

        eventually(f"partitions that stand still after {after}", waiting, [], PATIENCE)
        say(after)

    def finish(self) -> check.Verdict:
        self.loads[-1].finish(PATIENCE)
        whole = Ledger()
        for load in self.loads:
            whole.offsets |= load.ledger.offsets
            whole.acked += load.ledger.acked
        topic = (self.cluster.bootstrap, TOPIC, PARTITIONS, self.cluster.login)
        read = self.following.finish(check.ends(*topic))
        expect("failed requests", self.failures(), [])
        return check.judge(whole, check.scan(*topic), read)


@contextlib.contextmanager
def connected(port: int, tls: ssl.SSLContext | None) -> Iterator[socket.socket]:
    with (
        socket.create_connection((HOST, port), PATIENCE) as plain,
        tls.wrap_socket(plain, server_hostname=HOST) if tls else plain as connection,
    ):
        yield connection


def serial(port: int, authority: Path) -> str:
    """The serial number of the certificate that a new connection is shown; empty if this authority has not signed it."""
    try:
        with connected(port, trusting(authority)) as connection:
            return connection.getpeercert()["serialNumber"]
    except ssl.SSLCertVerificationError:
        return ""


def is_taken_as_broker(port: int, tls: ssl.SSLContext | None) -> bool:
    """Whether a brokers' port answers. With TLS 1.3 a caller learns of its refusal only after the handshake."""
    with connected(port, tls) as connection:
        try:
            connection.sendall(HTTP2_HELLO)
            return connection.recv(4)[3:] == HTTP2_SETTINGS
        except (ssl.SSLError, ConnectionError):
            return False


def install(content: bytes, file: Path) -> None:
    """Replace a file in one step, as tools that renew certificates do."""
    fresh = file.with_suffix(".new")
    fresh.write_bytes(content)
    fresh.replace(file)


class Closing:
    """The operator's steps, in their order."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        self.cluster, self.draw, self.home = cluster, settings.draw, cluster.home
        self.first, self.second = self.home / "authority-1", self.home / "authority-2"
        self.trusted = self.home / "trusted.crt"
        """The authorities that clients trust. librdkafka reads the file only when a client is made."""
        self.admin = Login(self.trusted, "admin", self.first / "admin.password")
        self.logins: list[Login] = []
        self.writer, self.reader, self.guest = (self.login(user) for user in (WRITER, READER, GUEST))

    def login(self, user: str) -> Login:
        self.logins.append(Login.drawn(self.trusted, user, self.home / f"password-{len(self.logins)}"))
        return self.logins[-1]

    def secure_port(self, number: int) -> int:
        return self.cluster.port + SECURE_PORTS + number

    def certificates(self, number: int) -> Path:
        return self.home / f"tls-{number}"

    def wire(self, number: int, login: Login) -> Wire:
        return Wire(f"{HOST}:{self.secure_port(number)}", PATIENCE, login)

    def ottla(self, *arguments: str) -> str:
        brokers = ",".join(f"{HOST}:{self.secure_port(number)}" for number in self.cluster.ids)
        return run_ottla(*arguments, "--brokers", brokers, "--timeout", str(PATIENCE), *self.admin.flags())

    def issue(self, authority: Path) -> None:
        brokers = [part for number in self.cluster.ids for part in ("--broker", f"{number}={HOST}")]
        run_ottla("cluster", "certs", "--dir", str(authority), *brokers, "--client", GUEST)

    def showing(self, certificate: Path | None) -> ssl.SSLContext:
        """TLS with the certificate in this directory, or without one."""
        tls = trusting(self.trusted)
        if certificate:
            tls.load_cert_chain(certificate / "tls.crt", certificate / "tls.key")
        return tls

    def taken_by(self, tls: ssl.SSLContext | None) -> list[int]:
        """The brokers that take such a caller for one of them."""
        ports = {number: int(it.settings["cluster_listen"].rsplit(":", 1)[1]) for number, it in self.cluster.brokers.items()}
        return [number for number, port in ports.items() if is_taken_as_broker(port, tls)]

    def signs_in(self, number: int, login: Login) -> bool:
        try:
            self.wire(number, login).close()
        except LoginRefused:
            return False
        return True

    def back(self, number: int, after: str) -> None:
        self.cluster.wait_caught_up(number, TOPIC, PARTITIONS)
        self.application.goes_on(after)

    def restart(self, number: int, after: str) -> None:
        self.cluster.brokers[number].stop()
        self.cluster.start(number)
        self.back(number, after)

    def round(self, between: str, has_plain_listener: bool) -> None:
        """Restart one broker after the other with a new file."""
        for number in self.draw.sample(self.cluster.ids, len(self.cluster.ids)):
            text = ((PLAIN_LISTENER if has_plain_listener else "") + CLOSED).format(
                plain=f"{HOST}:{self.cluster.port + number}",
                secure=f"{HOST}:{self.secure_port(number)}",
                between=between,
                certificates=self.certificates(number),
                password=self.admin.password_file,
                audit=AUDIT,
            )
            file = self.cluster.brokers[number].file = self.home / f"broker-{number}.toml"
            file.write_text(text)
            self.restart(number, f"broker {number} has cluster.tls = {between}")

    def start_open(self) -> None:
        self.cluster.start()
        with Routes(self.cluster.bootstrap) as routes:
            routes.create_topic(TOPIC, PARTITIONS, REPLICAS)
        self.application = Application(self.cluster)
        refusal = moves.ottla(self.cluster, 1, "acl", "enforce", seconds=PATIENCE)
        expect(f"`acl enforce`, which says {refusal.text!r}", (refusal.code, NO_ADMINISTRATOR in refusal.text), (1, True))
        self.application.goes_on("the open cluster refuses to enforce ACLs")

    def add_certificates(self) -> None:
        self.issue(self.first)
        shutil.copy(self.first / "ca.crt", self.trusted)
        for number in self.cluster.ids:
            shutil.copytree(self.first / f"broker-{number}", self.certificates(number))
        self.round("optional", has_plain_listener=True)
        expect("brokers that still take plain bytes", self.taken_by(None), self.cluster.ids)

    def move_clients(self) -> None:
        for login in (self.writer, self.reader):
            self.ottla("user", "set", login.user, "--new-password-file", str(login.password_file))
        for user, kind, name, operation in (
            (WRITER, "--topic", TOPIC, "write"),
            (READER, "--topic", TOPIC, "read"),
            (READER, "--group", GROUP, "read"),
        ):
            self.ottla("acl", "allow", "--principal", f"User:{user}", kind, name, "--operation", operation)
        self.cluster.login = self.admin
        for number, broker in self.cluster.brokers.items():
            broker.port = self.secure_port(number)
        self.application.goes_on("users and ACLs are made")
        self.application.deploy(self.writer, self.reader)
        self.application.goes_on("the clients have moved to SASL_SSL")

    def enforce(self) -> None:
        def told_to_strangers() -> set[int]:
            codes = set()
            for number in self.cluster.ids:
                with Routes(f"{HOST}:{self.cluster.port + number}") as routes:
                    codes.add(routes.view(TOPIC).code)
            return codes

        expect("the topic at the plain listeners, before the switch", told_to_strangers(), {0})
        self.ottla("acl", "enforce")
        eventually("the topic at the plain listeners, after the switch", told_to_strangers, {NOT_AUTHORIZED}, PATIENCE)
        self.application.goes_on("ACLs count")

    def close_ports(self) -> None:
        self.round("required", has_plain_listener=False)
        for number in self.cluster.ids:
            with socket.socket() as probe:
                expect(f"broker {number} has a plain listener", probe.connect_ex((HOST, self.cluster.port + number)) == 0, False)
        expect("brokers that take a broker's certificate", self.taken_by(self.showing(self.first / "broker-1")), self.cluster.ids)
        expect("brokers that take plain bytes", self.taken_by(None), [])
        expect("brokers that take TLS without a certificate", self.taken_by(self.showing(None)), [])
        expect("brokers that take a client's certificate", self.taken_by(self.showing(self.first / f"client-{GUEST}")), [])
        self.application.goes_on("the brokers' port takes brokers only")

    def replace_certificates(self, authority: Path) -> None:
        """New connections must come to see new certificates of this authority; old connections must last."""
        before = {number: serial(self.secure_port(number), self.trusted) for number in self.cluster.ids}
        with contextlib.ExitStack() as stack:
            old = [stack.enter_context(self.wire(number, self.admin)) for number in self.cluster.ids]
            self.issue(authority)
            for number in self.cluster.ids:
                for name in ("tls.key", "tls.crt"):
                    install((authority / f"broker-{number}" / name).read_bytes(), self.certificates(number) / name)

            def stale() -> list[int]:
                now = {number: serial(self.secure_port(number), authority / "ca.crt") for number in self.cluster.ids}
                return [number for number, shown in now.items() if shown in ("", before[number])]

            eventually("brokers that show the old certificate", stale, [], PATIENCE)
            expect("the topic on the old connections", {Routes.ask_view(wire, TOPIC).code for wire in old}, {0})
        self.application.goes_on(f"the brokers show new certificates of {authority.name}")

    def trust(self, *authorities: Path) -> None:
        bundle = b"".join((authority / "ca.crt").read_bytes() for authority in authorities)
        for file in (self.trusted, *(self.certificates(number) / "ca.crt" for number in self.cluster.ids)):
            install(bundle, file)

    def replace_authority(self) -> None:
        """All trust both authorities before any broker shows a certificate of the new one."""
        self.issue(self.second)
        old, new = self.first / "broker-1", self.second / "broker-1"
        expect("brokers that take a strange authority", self.taken_by(self.showing(new)), [])
        self.trust(self.first, self.second)
        self.application.deploy(self.writer, self.reader)
        eventually("brokers that take the new authority", lambda: self.taken_by(self.showing(new)), self.cluster.ids, PATIENCE)
        expect("brokers that take the old one, too", self.taken_by(self.showing(old)), self.cluster.ids)
        self.replace_certificates(self.second)
        self.trust(self.second)
        eventually("brokers that take the old authority", lambda: self.taken_by(self.showing(old)), [], PATIENCE)
        number = self.draw.choice(self.cluster.ids)
        self.restart(number, f"broker {number} is back, and the old authority is gone")

    def replace_password(self) -> None:
        """The producer's connections last. It needs the new password for the brokers that are restarted later."""
        old, self.writer = self.writer, self.login(WRITER)
        self.ottla("user", "set", WRITER, "--new-password-file", str(self.writer.password_file))
        for number in self.cluster.ids:
            eventually(f"the new password at broker {number}", lambda at=number: self.signs_in(at, self.writer), True, PATIENCE)
            expect(f"the old password at broker {number}", self.signs_in(number, old), False)
        self.application.goes_on("the producer's password is replaced")
        for producer in self.application.loads[-1].producers.values():
            producer.set_sasl_credentials(WRITER, self.writer.password)

    def change_at(self, number: int) -> None:
        """When this broker has answered, the very next request to another one must meet the change."""
        others = self.cluster.others(number)
        with contextlib.ExitStack() as stack:
            admin = stack.enter_context(self.wire(number, self.admin))
            access.set_password(admin, self.guest)
            guests = [stack.enter_context(self.wire(other, self.guest)) for other in others]
            for allowed in (True, False) * 3:
                access.set_describe(admin, GUEST, TOPIC, allowed)
                codes = {Routes.ask_view(guest, TOPIC).code for guest in guests}
                expect(f"the topic at {others} after a change at {number}", codes, {0 if allowed else NOT_AUTHORIZED})
            access.delete_user(admin, GUEST)
            expect("brokers that know a deleted user", [it for it in others if self.signs_in(it, self.guest)], [])

    def held_at_once(self, number: int) -> bool:
        """A broker does not wait for one that it does not hear, as on a busy machine: only then is another try due."""
        broker = self.cluster.brokers[number]
        before = broker.metric(SUSPICIONS)
        try:
            self.change_at(number)
        except (AssertionError, LoginRefused) as failure:
            if broker.metric(SUSPICIONS) == before:
                raise
            say(f"broker {number} has not heard another for a moment: {failure}")
            return False
        return True

    def changes_hold_at_once(self) -> None:
        for number in self.cluster.ids:
            eventually(f"changes at {number} hold at once", lambda at=number: self.held_at_once(at), True, PATIENCE)
        self.application.goes_on("each broker's changes hold at once on the others")

    def sees_topic(self, number: int) -> bool:
        with self.wire(number, self.guest) as guest:
            return Routes.ask_view(guest, TOPIC).code != NOT_AUTHORIZED

    def changes_without_a_broker(self) -> None:
        """The first client of a broker that comes back must meet what was changed meanwhile."""
        away, asked = self.draw.sample(self.cluster.ids, 2)
        with self.wire(asked, self.admin) as admin:
            access.set_password(admin, self.guest)
            access.set_describe(admin, GUEST, TOPIC, True)
            eventually("the guest sees the topic", lambda: self.signs_in(away, self.guest) and self.sees_topic(away), True, PATIENCE)
            self.cluster.brokers[away].stop()
            old, self.guest = self.guest, self.login(GUEST)
            access.set_password(admin, self.guest)
            access.set_describe(admin, GUEST, TOPIC, False)
        self.application.goes_on(f"broker {asked} has answered changes without broker {away}")
        self.cluster.start(away)
        expect("the deleted ACL, and the old password", (self.sees_topic(away), self.signs_in(away, old)), (False, False))
        self.back(away, f"broker {away} is back, and enforces them")

    def join_empty(self) -> None:
        number = self.draw.choice(self.cluster.ids)
        self.cluster.brokers[number].stop()
        self.cluster.wipe(number)
        self.cluster.start(number)
        expect("the guest sees the topic at a broker that was empty", self.sees_topic(number), False)
        self.back(number, f"broker {number} has joined with an empty disk")

    def audited(self) -> None:
        """Each broker has had logins and changes, and has refused a password and a request."""
        kinds = (("login", True), ("login", False), ("change", True), ("access", False))
        wanted = {(number, *kind) for number in self.cluster.ids for kind in kinds}

        def lines() -> str:
            return self.ottla("consume", AUDIT, "--exit-at-end")

        def missing() -> list[tuple[int, str, bool]]:
            events = map(json.loads, lines().splitlines())
            return sorted(wanted - {(event["broker"], event["event"], event["allowed"]) for event in events})

        eventually("kinds of audit lines that are missing", missing, [], PATIENCE)
        written = lines() + "".join(broker.log() for broker in self.cluster.brokers.values())
        expect("users whose password is logged", [it.user for it in (self.admin, *self.logins) if it.password in written], [])
        say("all brokers' audit lines have arrived")

    def run(self) -> bool:
        self.start_open()
        self.add_certificates()
        self.move_clients()
        self.enforce()
        self.close_ports()
        self.replace_certificates(self.first)
        self.replace_authority()
        self.replace_password()
        self.changes_hold_at_once()
        self.changes_without_a_broker()
        self.join_empty()
        self.audited()
        verdict = self.application.finish()
        say(f"no request has failed; {verdict}")
        return not verdict.broken


def run(home: Path, port: int, settings: Settings) -> bool:
    """An open cluster is closed under load; then certificates, their authority and a password are replaced."""
    cluster = Cluster(home, port=port, groups_initial_rebalance_delay_ms="0")
    try:
        return Closing(cluster, settings).run()
    finally:
        cluster.remove()
