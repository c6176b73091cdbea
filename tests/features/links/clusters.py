"""Kafka, Ottla and the link between them, which is set up with the commands of docs/guides/cluster-links.md.

Both clusters enforce ACLs. The link and the applications use SASL_SSL listeners. The test inspects and administers the
clusters through plaintext listeners, whose anonymous user is a super user.
"""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from features.migration.clusters import (
    GUIDE,
    KAFKA_VERSION,
    SCRAM,
    SECONDS,
    Shell,
    blocks,
    password,
    scripts,
    select_kafka,
)
from harness.brokers import Kafka
from harness.cluster import Cluster
from harness.login import Login
from harness.poor_links import distance
from harness.routes import Routes
from harness.table import expect
from harness.wire import LATEST, NotCoordinator

PARTITIONS = 3
POLL_SECONDS = 0.3
OTTLA_SECURED, KAFKA_PLAINTEXT, KAFKA_SECURED, KAFKA_PROXIED, PROXY, KAFKA_DISTANT, DELAY = range(10, 80, 10)
"""A listener's port is the sum of the first port, one of these, and the broker's id."""
ZOOKEEPER_AUTHORIZER = "kafka.security.authorizer.AclAuthorizer"
KRAFT_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
JAVA = ("java", "-Xmx384m", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.showDateTime=true")
LINKS_GUIDE = GUIDE.with_name("cluster-links.md")


def guide(heading: str) -> list[str]:
    return scripts(heading, LINKS_GUIDE)


def properties(settings: dict[str, object]) -> str:
    return "".join(f"{name}={value}\n" for name, value in settings.items())


@dataclass(frozen=True)
class Source:
    """Which Kafka to start."""

    brokers: int
    version: str = KAFKA_VERSION
    round_trip_seconds: float = 0
    """For the link and `kafka.properties`. The applications are always close to Kafka."""
    settings: dict[str, object] = field(default_factory=dict)

    @property
    def has_zookeeper(self) -> bool:
        return self.version.startswith("2.")


@dataclass
class Endpoint:
    """How clients reach one of the clusters."""

    home: Path
    plaintext: str
    secured: str

    def librdkafka(self, user: str = "shop") -> dict[str, object]:
        login = Login(self.home / "certs" / "ca.crt", user, self.home / f"{user}.password")
        return login.librdkafka() | {"bootstrap.servers": self.secured, "reconnect.backoff.max.ms": 500, "log_level": 0}

    def java(self, user: str = "shop") -> dict[str, object]:
        return {
            "bootstrap.servers": self.secured,
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.home / "certs" / "ca.crt",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{SCRAM} required username="{user}" password="{password(user)}";',
        }

    def admin(self) -> AdminClient:
        return AdminClient({"bootstrap.servers": self.plaintext, "log_level": 0})

    def offsets(self, topic: str, when: int = LATEST) -> list[int]:
        with Routes(self.plaintext, SECONDS) as routes:
            return [routes.offset(topic, partition, when) for partition in sorted(routes.view(topic).parts)]

    def committed(self, group: str, topic: str) -> list[int]:
        """Returns no offsets while the group's coordinator is changing."""
        with Routes(self.plaintext, SECONDS) as routes, suppress(NotCoordinator):
            return routes.to(routes.coordinator(group)[1]).committed(group, topic, PARTITIONS)
        return []


class Clusters(Shell):
    """Starts both clusters. The stack ends all processes. Commands go to Ottla, unless they have a profile."""

    def __init__(self, home: Path, stack: ExitStack, port: int, kind: Source) -> None:
        super().__init__(home)
        self.stack, self.port, self.kind, self.began = stack, port, kind, time.monotonic()
        self.kafka_ids = range(1, kind.brokers + 1)
        self.applications: dict[str, subprocess.Popen] = {}
        self.ottla = Cluster(home, 3, port)
        self.kafka = Kafka(heap="384m")
        self.source = Endpoint(home, *(self.addresses(it, *self.kafka_ids) for it in (KAFKA_PLAINTEXT, KAFKA_SECURED)))
        self.target = Endpoint(home, self.ottla.bootstrap, self.addresses(OTTLA_SECURED, *self.ottla.ids))
        self.remote = self.source.secured
        if kind.round_trip_seconds:
            ways = {it: (port + DELAY + it, port + KAFKA_DISTANT + it) for it in self.kafka_ids}
            stack.enter_context(distance(ways, kind.round_trip_seconds))
            self.remote = self.addresses(DELAY, *self.kafka_ids)

        self.write_credentials()
        self.start_kafka()
        self.start_ottla()
        self.create_users()
        self.passed("Kafka and Ottla run")

    def environment(self) -> dict[str, str]:
        return super().environment() | {"OTTLA_PROFILE": "ottla.properties"}

    def addresses(self, listener: int, *brokers: int) -> str:
        return ",".join(f"127.0.0.1:{self.port + listener + broker}" for broker in brokers)

    def write_credentials(self) -> None:
        (self.home / "ottla.properties").write_text(f"bootstrap.servers={self.target.plaintext}\n")
        (self.home / "setup.properties").write_text(f"bootstrap.servers={self.source.plaintext}\n")
        admin = self.source.java("admin") | {"bootstrap.servers": self.remote}
        (self.home / "kafka.properties").write_text(properties(admin))
        for user in ("admin", "link", "shop"):
            (self.home / f"{user}.password").write_text(password(user))
        self.sh("""
            ottla cluster certs --dir certs --broker={1,2,3,4}=127.0.0.1
            mkdir links
            cp certs/ca.crt links/kafka-ca.crt
        """)
        (profile,) = blocks("Create a link", "properties", LINKS_GUIDE)
        (self.home / "links" / "old.properties").write_text(profile.replace("kafka-1:9093", self.remote))

    def kafka_listeners(self, broker: int) -> dict[str, object]:
        direct = {"PLAINTEXT": KAFKA_PLAINTEXT, "SECURED": KAFKA_SECURED}
        controller = {} if self.kind.has_zookeeper else {"CONTROLLER": KAFKA_PLAINTEXT + 100}
        listeners = {
            "listeners": direct | {"PROXIED": KAFKA_PROXIED, "DISTANT": KAFKA_DISTANT} | controller,
            "advertised.listeners": direct | {"PROXIED": PROXY, "DISTANT": DELAY},
        }
        return {
            f"{broker}:{key}": ",".join(f"{name}://{self.addresses(it, broker)}" for name, it in ports.items())
            for key, ports in listeners.items()
        }

    def start_kafka(self) -> None:
        count = len(self.kafka_ids)
        protocols = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT,SECURED:SASL_SSL,DISTANT:SASL_SSL"
        key, chain = ((self.home / "certs" / "broker-4" / it).read_text() for it in ("tls.key", "tls.crt"))
        settings = {
            "listener.security.protocol.map": protocols,
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.secured.scram-sha-512.sasl.jaas.config": f"{SCRAM} required;",
            "listener.name.distant.scram-sha-512.sasl.jaas.config": f"{SCRAM} required;",
            "ssl.keystore.type": "PEM",
            # Kafka 2.8 reads a key from a file only if it is encrypted.
            "ssl.keystore.key": key.replace("\n", r"\n"),
            "ssl.keystore.certificate.chain": chain.replace("\n", r"\n"),
            "authorizer.class.name": ZOOKEEPER_AUTHORIZER if self.kind.has_zookeeper else KRAFT_AUTHORIZER,
            "super.users": "User:ANONYMOUS;User:admin",
            "auto.create.topics.enable": "false",
            "auto.leader.rebalance.enable": "false",
            "default.replication.factor": count,
            "log.cleaner.backoff.ms": 500,
            "log.cleaner.dedupe.buffer.size": 8 << 20,
            "log.flush.start.offset.checkpoint.interval.ms": 1000,
            "log.initial.task.delay.ms": 1000,
            "offsets.topic.num.partitions": count,
            "transaction.state.log.num.partitions": count,
        }
        for broker in self.kafka_ids:
            settings |= self.kafka_listeners(broker)
        select_kafka(self.kind.version)
        self.kafka.port = self.port + KAFKA_PLAINTEXT + 1
        self.kafka.options += ["-n", str(count), "--set", *properties(settings | self.kind.settings).splitlines()]
        self.stack.callback(self.kafka.remove)
        self.kafka.start()
        for broker, log in zip(self.kafka_ids, self.kafka.state["logs"], strict=True):
            self.stack.callback(shutil.copy, log, self.home / f"log-kafka-{broker}")

    def start_ottla(self) -> None:
        for number, broker in self.ottla.brokers.items():
            broker.configure(
                kafka_listener_secured_listen=self.addresses(OTTLA_SECURED, number),
                kafka_listener_secured_protocol="SASL_SSL",
                tls_dir=f"{self.home}/certs/broker-{number}",
                security_admin_password=f"file:{self.home}/admin.password",
                security_super_users="User:ANONYMOUS",
                groups_initial_rebalance_delay_ms="0",
                links_profiles_dir=f"{self.home}/links",
            )
        self.stack.callback(self.ottla.remove)
        self.ottla.start()

    def create_users(self) -> None:
        """The application's ACLs reach Ottla only through the link."""
        self.on_kafka("ottla acl allow --principal shop --operation All --topic '*' --group '*' --transactional-id '*'")
        scram, admin = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), self.source.admin()
        users = [UserScramCredentialUpsertion(it, scram, password(it).encode()) for it in ("link", "shop", "admin")]
        for future in admin.alter_user_scram_credentials(users, request_timeout=SECONDS).values():
            future.result()
        listing = "ottla acl list --profile kafka.properties"
        self.until("Kafka has the users", lambda: "User:shop" in self.sh(listing, None))
        self.sh(guide("Create a link")[0])
        self.sh("ottla user set shop --new-password-file shop.password")

    def on_kafka(self, script: str) -> str:
        return self.sh(f"export OTTLA_PROFILE=setup.properties\n{script}")

    def create_topics(self, *topics: str, options: str = "") -> None:
        self.on_kafka(f"ottla topic create {' '.join(topics)} --partitions {PARTITIONS} --timeout 60 {options}")
        self.until("Kafka serves the topics", lambda: all(self.source.offsets(topic) for topic in topics))

    def create_link(self) -> None:
        self.sh(guide("Create a link")[1])

    def status(self) -> dict:
        return self.json(f"{guide('Check the status')[0]} --timeout 60", None)

    def wait_mirroring(self, *topics: str, purged: str = "") -> None:
        """Waits until exactly these topics are mirrored without problems, up to the source's present end offsets.

        The source may delete records of the topic `purged` before they are mirrored.
        """

        def states() -> tuple[list[str], dict[str, str]]:
            link = self.status()
            problems = [it for it in link["problems"] if not it.startswith(f"topic {purged}: ")]
            return problems, {it["topic"]: it["progress"]["state"] for it in link["mirrors"]}

        def lagging() -> list[str]:
            pairs = {topic: zip(self.target.offsets(topic), ends[topic], strict=True) for topic in topics}
            return [topic for topic in topics if any(mirrored < end for mirrored, end in pairs[topic])]

        self.until("problems and states", states, ([], dict.fromkeys(topics, "mirroring")))
        ends = {topic: self.source.offsets(topic) for topic in topics}
        self.until("lagging mirrors", lagging, [])

    def verify(self, code: int = 0, options: str = "--wait 100") -> dict[str, str]:
        command = guide("Verify")[0].replace("/etc/ottla/", "")
        return {it["topic"]: it["result"] for it in self.json(f"{command} {options} --timeout 60", code)}

    def promote(self, options: str = "") -> None:
        self.sh(f"{guide('Promote')[0]} --wait 100 --timeout 60 {options}")
        expect("states", {it["progress"]["state"] for it in self.status()["mirrors"]}, {"promoted"})

    def ottla_controller(self) -> int:
        """The controller leader, which runs the syncs. All brokers must be running."""
        return max(self.ottla.ids, key=lambda it: self.ottla.brokers[it].metric("ottla_cluster_controller"))

    def start_application(self, name: str, *command: object) -> Path:
        """Returns the file with its standard output."""
        output = self.home / f"output-{name}"
        with output.open("w") as stdout, (self.home / f"log-{name}").open("a") as log:
            process = subprocess.Popen([str(it) for it in command], stdin=subprocess.PIPE, stdout=stdout, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        self.applications[name] = process
        return output

    def check_processes(self) -> None:
        for name, process in self.applications.items():
            expect(f"the exit code of {name}", process.poll(), None)
        for number, broker in self.ottla.brokers.items():
            assert broker.exit_code(0) in (None, -9), f"broker {number} has ended:\n{broker.log()[-3000:]}"

    def until(self, what: str, get: Callable[[], object], wanted: object = True) -> None:
        """Polls slowly enough to leave the CPU to the brokers, and prints the link's status if it gives up."""
        deadline = time.monotonic() + SECONDS
        while (got := get()) != wanted:
            self.check_processes()
            if time.monotonic() > deadline:
                raise TimeoutError(f"{what}: got {got}, wanted {wanted}\n{self.sh('ottla link describe old', None)}")
            time.sleep(POLL_SECONDS)

    def passed(self, what: str) -> None:
        print(f"ok {time.monotonic() - self.began:5.1f} s  {what}", flush=True)
