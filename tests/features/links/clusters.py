"""Kafka, Ottla and the link between them, which is set up with the commands of docs/guides/cluster-links.md.

Both clusters enforce ACLs. The link and the applications use SASL_SSL listeners. The test inspects and administers the
clusters through plaintext listeners, whose anonymous user is a super user.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from features.migration.clusters import GUIDE, SCRAM, SECONDS, Shell, blocks, password, select_kafka
from harness.brokers import Kafka
from harness.cluster import Cluster
from harness.login import Login
from harness.routes import Routes
from harness.table import expect
from harness.wire import LATEST, NotCoordinator

PARTITIONS = 3
POLL_SECONDS = 0.3
OTTLA_SECURED, KAFKA_PLAINTEXT, KAFKA_SECURED, KAFKA_PROXIED, PROXY = 10, 20, 30, 40, 50
"""A listener's port is the sum of the first port, one of these, and the broker's id."""
JAVA = ("java", "-Xmx384m", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.showDateTime=true")


def guide(heading: str, language: str = "sh") -> list[str]:
    return [block.strip() for block in blocks(heading, language, GUIDE.with_name("cluster-links.md"))]


def properties(settings: dict[str, object]) -> str:
    return "".join(f"{name}={value}\n" for name, value in settings.items())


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

    def __init__(self, home: Path, stack: ExitStack, port: int, kafka_brokers: int) -> None:
        super().__init__(home)
        self.stack, self.port, self.began = stack, port, time.monotonic()
        self.kafka_ids = range(1, kafka_brokers + 1)
        self.applications: dict[str, subprocess.Popen] = {}
        self.ottla = Cluster(home, 3, port)
        self.kafka = Kafka(heap="384m")
        self.source = Endpoint(home, *(self.addresses(it, *self.kafka_ids) for it in (KAFKA_PLAINTEXT, KAFKA_SECURED)))
        self.target = Endpoint(home, self.ottla.bootstrap, self.addresses(OTTLA_SECURED, *self.ottla.ids))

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
        (self.home / "kafka.properties").write_text(properties(self.source.java("admin")))
        for user in ("admin", "link", "shop"):
            (self.home / f"{user}.password").write_text(password(user))
        self.sh("""
            ottla cluster certs --dir certs --broker={1,2,3,4}=127.0.0.1
            cat certs/broker-4/tls.{key,crt} > kafka.pem
            mkdir links
            cp certs/ca.crt links/kafka-ca.crt
        """)
        (profile,) = guide("Create a link", "properties")
        (self.home / "links" / "old.properties").write_text(profile.replace("kafka-1:9093", self.source.secured))

    def kafka_listeners(self, broker: int) -> dict[str, object]:
        plaintext, secured, proxied, proxy, controller = (
            self.addresses(it, broker)
            for it in (KAFKA_PLAINTEXT, KAFKA_SECURED, KAFKA_PROXIED, PROXY, KAFKA_PLAINTEXT + 100)
        )
        direct = f"PLAINTEXT://{plaintext},SECURED://{secured}"
        return {
            "listeners": f"{direct},PROXIED://{proxied},CONTROLLER://{controller}",
            "advertised.listeners": f"{direct},PROXIED://{proxy}",
        }

    def start_kafka(self) -> None:
        count = len(self.kafka_ids)
        protocols = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT,SECURED:SASL_SSL"
        settings = {
            "listener.security.protocol.map": protocols,
            "listener.name.secured.sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.secured.scram-sha-512.sasl.jaas.config": f"{SCRAM} required;",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.home / "kafka.pem",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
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
        if count == 1:
            settings |= self.kafka_listeners(1)
        select_kafka()
        self.kafka.port = self.port + KAFKA_PLAINTEXT + 1
        self.kafka.options += ["-n", str(count), "--set", *properties(settings).splitlines()]
        self.stack.callback(self.kafka.remove)
        self.kafka.start()
        self.stack.callback(lambda: (self.home / "log-kafka").write_text(self.kafka.log()))
        if count > 1:
            # benches/kafka cannot give each broker its own settings.
            self.kafka.kill()
            for broker, log in zip(self.kafka_ids, self.kafka.state["logs"], strict=True):
                with Path(log).with_suffix(".properties").open("a") as file:
                    file.write(properties(self.kafka_listeners(broker)))
            self.kafka.start()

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
        self.on_kafka("""
            ottla acl allow --principal shop --operation All --topic '*' --group '*' --transactional-id '*'
            for user in link shop admin; do ottla user set $user --new-password-file $user.password; done
        """)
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

    def wait_mirroring(self, *topics: str) -> None:
        """Waits until exactly these topics are mirrored without problems, up to the source's present end offsets."""

        def states() -> tuple[list[str], dict[str, str]]:
            link = self.status()
            return link["problems"], {it["topic"]: it["progress"]["state"] for it in link["mirrors"]}

        def lagging() -> list[str]:
            pairs = {topic: zip(self.target.offsets(topic), ends[topic], strict=True) for topic in topics}
            return [topic for topic in topics if any(mirrored < end for mirrored, end in pairs[topic])]

        self.until("problems and states", states, ([], dict.fromkeys(topics, "mirroring")))
        ends = {topic: self.source.offsets(topic) for topic in topics}
        self.until("lagging mirrors", lagging, [])

    def verify(self, code: int = 0) -> dict[str, str]:
        command = guide("Verify")[0].replace("/etc/ottla/", "")
        return {it["topic"]: it["result"] for it in self.json(f"{command} --wait 100 --timeout 60", code)}

    def promote(self, options: str = "") -> None:
        self.sh(f"{guide('Promote')[0]} --wait 100 --timeout 60 {options}")
        expect("states", {it["progress"]["state"] for it in self.status()["mirrors"]}, {"promoted"})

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
