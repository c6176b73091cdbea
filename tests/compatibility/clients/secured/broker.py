"""One broker with a listener of each kind, its administrator, and its audit log."""

from __future__ import annotations

import json
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from confluent_client import WAIT_SECONDS, value_of
from confluent_kafka import ConsumerGroupTopicPartitions
from confluent_kafka.admin import (
    AclBinding,
    AdminClient,
    NewTopic,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from harness import brokers

from .issuer import AUDIENCE, Issuer
from .login import MTLS, OAUTH, PLAINTEXT, SCRAM_256, SCRAM_512, Login, Way

ITERATIONS = 4096
CONFIG = """
[[kafka.listener]]
listen = "127.0.0.1:0"
protocol = "PLAINTEXT"

[[kafka.listener]]
listen = "127.0.0.1:0"
protocol = "SSL"

[[kafka.listener]]
name = "MTLS"
listen = "127.0.0.1:0"
protocol = "SSL"
client_certificates = "required"

[[kafka.listener]]
listen = "127.0.0.1:0"
protocol = "SASL_PLAINTEXT"

[[kafka.listener]]
listen = "127.0.0.1:0"
protocol = "SASL_SSL"

[groups]
initial_rebalance_delay_ms = 0

[tls]
dir = "{certs}/broker-1"

[security]
admin_password = "file:{certs}/admin.password"

[oauth]
jwks = "{issuer}/keys"
issuer = "{issuer}"
audience = ["{audience}"]

[audit]
file = "{audit}"
"""


@dataclass(frozen=True)
class Right:
    """In the names of librdkafka's enums."""

    operation: str
    kind: str
    name: str
    pattern: str = "LITERAL"


def make_certificates(certs: Path, *whose: str) -> None:
    command = [brokers.ottla_binary(), "cluster", "certs", "--dir", certs, *whose]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


class Secured(brokers.Ottla):
    """Its first listener is PLAINTEXT."""

    def __init__(self, home: Path, issuer: Issuer, **config: str) -> None:
        super().__init__(home / "data", **config)
        self.issuer, self.certs, self.audit_file = issuer, home / "certs", home / "audit"
        make_certificates(self.certs, "--broker", "1=127.0.0.1")
        self.file = home / "ottla.toml"
        text = CONFIG.format(certs=self.certs, issuer=issuer.url, audience=AUDIENCE, audit=self.audit_file)
        self.file.write_text(text)
        self.addresses: dict[str, str] = {}
        self.administrator: AdminClient | None = None

    def ready_line(self, deadline: float) -> dict[str, str]:
        fields = super().ready_line(deadline)
        self.addresses = {key.removeprefix("kafka."): address for key, address in fields.items()}
        self.addresses[PLAINTEXT.listener] = fields["kafka"]
        return fields

    def nameless(self, way: Way) -> Login:
        ca = str(self.certs / "ca.crt") if way.protocol.endswith("SSL") else ""
        return Login(self.addresses[way.listener], way.protocol, way.mechanism, ca)

    def admin_login(self) -> Login:
        password = (self.certs / "admin.password").read_text().strip()
        return replace(self.nameless(SCRAM_512), user="admin", password=password)

    def enrol(self, user: str, way: Way, *rights: Right, audience: str = AUDIENCE) -> Login:
        """Make a user who can come only this way, and has only these rights."""
        login = replace(self.nameless(way), user=user, password=secrets.token_hex(12))
        if way == MTLS:
            make_certificates(self.certs, "--client", user)
            own = self.certs / f"client-{user}"
            login = replace(login, cert=str(own / "tls.crt"), key=str(own / "tls.key"))
        elif way == OAUTH:
            self.issuer.audiences[f"{user}:{login.password}"] = audience
            login = replace(login, token_url=f"{self.issuer.url}/token", token=self.issuer.token(user, audience))
        elif way.mechanism:
            mechanism = ScramMechanism.SCRAM_SHA_256 if way == SCRAM_256 else ScramMechanism.SCRAM_SHA_512
            info = ScramCredentialInfo(mechanism, ITERATIONS)
            new = UserScramCredentialUpsertion(user, info, login.password.encode())
            value_of(self.administrator.alter_user_scram_credentials([new]))
        if rights:
            self.allow(login.principal, *rights)
        return login

    def allow(self, principal: str, *rights: Right) -> None:
        acls = [AclBinding(it.kind, it.name, it.pattern, principal, "*", it.operation, "ALLOW") for it in rights]
        for made in self.administrator.create_acls(acls).values():
            made.result(WAIT_SECONDS)

    def create_topic(self, topic: str) -> None:
        value_of(self.administrator.create_topics([NewTopic(topic, 1)]))

    def committed(self, group: str) -> list[int]:
        listed = value_of(self.administrator.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
        return [place.offset for place in listed.topic_partitions]

    def audited(self, principal: str, event: str) -> list[dict[str, Any]]:
        """A client's lines of that kind, as far as the broker has written them."""
        *whole, _ = self.audit_file.read_text().split("\n")
        lines = [json.loads(line) for line in whole if principal in line]
        return [line for line in lines if line.get("principal") == principal and line["event"] == event]


@contextmanager
def running(home: Path, issuer: Issuer, **config: str) -> Iterator[Secured]:
    home.mkdir()
    broker = Secured(home, issuer, **config)
    try:
        broker.start()
        broker.administrator = AdminClient({**broker.admin_login().librdkafka(), "log_level": 0})
        yield broker
        broker.stop()
    finally:
        broker.administrator = None
        broker.remove()
