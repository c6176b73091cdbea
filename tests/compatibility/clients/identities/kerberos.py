"""SASL/GSSAPI with the Java client and kcat, and the tickets that a broker must refuse."""

from __future__ import annotations

import struct
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from confluent_client import WAIT_SECONDS
from harness.table import eventually, expect
from harness.wire import SASL_AUTHENTICATE, SASL_AUTHENTICATION_FAILED, SASL_HANDSHAKE, LoginRefused, Wire, string
from remote import decoded, encoded
from secured.libraries import CONNECTIONS, VALUES, echo, login_times, opened, refused
from secured.login import Login, Way
from secured.pairs import KcatPair

from .realm import AES_128, AES_256, AES_SHA_2, REALM
from .testbed import Testbed, error_of, raises, wait_for, wait_until

GSSAPI, GSSAPI_TLS = Way("GSSAPI", "SASL_PLAINTEXT", "GSSAPI"), Way("GSSAPI", "SASL_SSL", "GSSAPI")
SERVICE, TLS_SERVICE = "kafka/localhost", "kafka/127.0.0.1"
CLIENT, USER = "Ingest/worker", "ingest-on-worker"
RULES = rf"RULE:[2:$1-on-$2@$0](Ingest-.*@{REALM})s/@.*///L"
TYPES = {"aes-256": AES_256, "aes-128": AES_128}
IN_THE_TICKET = 200
"""The offset of a byte of the encrypted ticket in the client's first message."""


@dataclass(frozen=True)
class KerberosLogin(Login):
    """`user` is the name that the rules give `client`."""

    client: str = CLIENT
    keytab: Path = Path()
    service_name: str = "kafka"
    is_mutual: bool = False
    """Only for Java. librdkafka always asks for mutual authentication."""

    def java(self) -> dict[str, str]:
        options = f'useKeyTab=true storeKey=true keyTab="{self.keytab}" principal="{self.client}@{REALM}"'
        return super().java() | {
            "sasl.jaas.config": f"com.sun.security.auth.module.Krb5LoginModule required {options};",
            "sasl.kerberos.service.name": self.service_name,
            "javax.security.sasl.server.authentication": str(self.is_mutual).lower(),
        }

    def librdkafka(self) -> dict[str, str]:
        config = {key: value for key, value in super().librdkafka().items() if key != "sasl.username"}
        return config | {
            "sasl.kerberos.service.name": self.service_name,
            "sasl.kerberos.principal": f"{self.client}@{REALM}",
            "sasl.kerberos.keytab": str(self.keytab),
            "broker.address.family": "v4",
        }


def start(bed: Testbed, *types: str, **config: str) -> KerberosLogin:
    """Starts a broker with service keys of these types, and returns the login of a user with a topic."""
    keytab = bed.realm.export(SERVICE, bed.home / "broker.keytab", *(types or (AES_256, AES_128)))
    bed.realm.export(CLIENT, bed.home / "client.keytab", AES_256, AES_128)
    config = {"kerberos_keytab": str(keytab), "kerberos_principal_rules": RULES} | config
    bed.start(kafka_listener_sasl_plaintext_advertise="localhost:0", **config)
    bed.give_topic(USER)
    return login_of(bed)


def login_of(bed: Testbed) -> KerberosLogin:
    # Clients name the service after the host that they connect to.
    address = bed.broker.addresses[GSSAPI.listener].replace("127.0.0.1", "localhost")
    return KerberosLogin(address, GSSAPI.protocol, GSSAPI.mechanism, user=USER, keytab=bed.home / "client.keytab")


class Exchange(Wire):
    """A connection that carries the SASL messages that it is given."""

    def __init__(self, bed: Testbed) -> None:
        super().__init__(bed.broker.addresses[GSSAPI.listener])
        expect("SaslHandshake", self.request(SASL_HANDSHAKE, 1, string(GSSAPI.mechanism)).number("h"), 0)

    def send(self, message: bytes) -> bytes:
        response = self.request(SASL_AUTHENTICATE, 1, struct.pack(">i", len(message)) + message)
        code, why = response.number("h"), response.string()
        if code == SASL_AUTHENTICATION_FAILED:
            raise LoginRefused(why)
        expect(f"SaslAuthenticate ({why})", code, 0)
        return response.bytes(response.number("i"))


def first_message(bed: Testbed, login: KerberosLogin) -> bytes:
    """Begins an exchange in the JDK's SASL client. The message has the ticket and a new authenticator."""
    return decoded(bed.java.ask("sasl start", config=login.java()))


def authenticate(bed: Testbed, first: bytes) -> list[bytes]:
    """Completes the exchange that `first_message` has begun, and returns the client's messages."""
    messages = [first]
    with Exchange(bed) as exchange:
        while challenge := exchange.send(messages[-1]):
            messages.append(decoded(bed.java.ask("sasl step", values=[encoded(challenge)])))
        expect("partitions that the user sees", exchange.partitions(USER), 1)
    return messages


def send(bed: Testbed, *messages: bytes) -> None:
    with Exchange(bed) as exchange:
        for message in messages:
            exchange.send(message)


def both_refused(bed: Testbed, login: KerberosLogin, why: str) -> None:
    refused(bed.java, login, f"SaslAuthenticationException: Kerberos authentication failed: .*{why}")
    refused(KcatPair(), login, f"SASL authentication error: Kerberos authentication failed: .*{why}")


def has_seen_mutual_login(bed: Testbed) -> bool:
    """Mutual authentication takes three requests. Every other login here takes two."""
    (requests,) = bed.broker.samples('ottla_kafka_requests_total{api="SaslAuthenticate"}')
    return requests > 2 * bed.broker.metric("ottla_security_logins")


def round_trip(bed: Testbed, variant: str) -> None:
    client, _, kind = variant.partition(".")
    login = replace(start(bed, TYPES[kind]), is_mutual=client == "java-mutual")
    bed.realm.set_session_key_type(SERVICE, TYPES[kind])
    pair = KcatPair() if client == "kcat" else bed.java
    with opened(pair, login):
        echo(pair, VALUES)
        eventually("mutual authentication", lambda: has_seen_mutual_login(bed), client != "java", WAIT_SECONDS)
    expect("committed", bed.broker.committed(USER), [len(VALUES)])
    expect("the types of the ticket and its session key", bed.realm.last_ticket(SERVICE), (TYPES[kind],) * 2)
    wait_for("a login in the audit log", lambda: bed.broker.audited(login.principal, "login"))
    expect("mechanisms", {line["detail"] for line in bed.broker.audited(login.principal, "login")}, {"GSSAPI"})


def over_tls(bed: Testbed) -> None:
    """The keytab has a principal for each of the broker's host names."""
    bed.realm.export(TLS_SERVICE, bed.home / "broker.keytab", AES_256)
    login, tls, pair = start(bed), bed.broker.nameless(GSSAPI_TLS), KcatPair()
    with opened(pair, replace(login, bootstrap=tls.bootstrap, protocol=tls.protocol, ca=tls.ca)):
        echo(pair, VALUES)


def name_rules(bed: Testbed) -> None:
    """Only the mapped name has rights, and a principal that no rule matches is refused."""
    login = start(bed)
    bed.give_topic("Ingest")
    expect("topics of the user", bed.java.admin(login, "topics"), [USER])
    bed.realm.export("Ingest/other", login.keytab, AES_256)
    expect("topics of another user", bed.java.admin(replace(login, client="Ingest/other"), "topics"), [])
    bed.realm.export("stranger", login.keytab, AES_256)
    both_refused(bed, replace(login, client="stranger"), f"none of kerberos.principal_rules gives .?stranger@{REALM}")


def reauthentication(bed: Testbed, variant: str) -> None:
    """Records flow until each connection has authenticated three times."""
    login = replace(start(bed, security_session_seconds="2"), is_mutual=variant == "java-mutual")

    def has_reauthenticated() -> bool:
        echo(bed.java, ["value"])
        return sum(len(logins) >= 3 for logins in login_times(bed.broker, login)) >= CONNECTIONS

    with opened(bed.java, login):
        wait_for("three logins on each connection", has_reauthenticated)


def expired_ticket(bed: Testbed) -> None:
    login = start(bed, kerberos_clock_skew_seconds="1")
    bed.realm.administer("modprinc", "-maxlife", "1 second", SERVICE)
    first_message(bed, login)
    wait_until(bed.java.ask("keep ticket") / 1000 + 1)
    # An authenticator that takes over a second to arrive is refused for its own time instead.
    wait_for("the refusal", lambda: "the ticket has expired" in error_of(lambda: send(bed, first_message(bed, login))))


def clock_skew(bed: Testbed) -> None:
    """A message that is held back looks like one from a client whose clock is behind."""
    login = start(bed, kerberos_clock_skew_seconds="1")
    wait_for("a prompt login", lambda: not error_of(lambda: authenticate(bed, first_message(bed, login))))
    late = first_message(bed, login)
    wait_until(time.time() + 1.1)
    with raises("clock skew too great: the client's clock is behind .*kerberos.clock_skew_seconds"):
        send(bed, late)


def replay(bed: Testbed, variant: str) -> None:
    login = replace(start(bed), is_mutual=variant == "java-mutual")
    recorded = authenticate(bed, first_message(bed, login))
    expect("the client's messages", len(recorded), 3 if login.is_mutual else 2)
    with raises("LoginRefused: .*is a replay of an earlier one"):
        send(bed, *recorded)

    bed.restart()
    if login.is_mutual:
        with raises("LoginRefused: .*last message was altered, or is a replay"):
            send(bed, *recorded)
    else:
        # Without a response, a client whose clock is behind tries again.
        with raises("the broker closed the connection"):
            send(bed, *recorded)
        bed.wait_for_log("may be a replay from before the broker's start")
    authenticate(bed, first_message(bed, login))


def altered(bed: Testbed) -> None:
    def flipped(message: bytes, at: int) -> bytes:
        changed = bytearray(message)
        changed[at] ^= 1
        return bytes(changed)

    login = start(bed)
    first = first_message(bed, login)
    for message, why in (
        (flipped(first, IN_THE_TICKET), "the ticket was altered"),
        (flipped(first, -20), "the authenticator was altered"),
        (first[:-1], "not a Kerberos V5 AP-REQ"),
    ):
        with raises(f"LoginRefused: .*{why}"):
            send(bed, message)
    # The refused copies have not used up the original.
    authenticate(bed, first)

    with Exchange(bed) as exchange:
        offer = exchange.send(first_message(bed, login))
        last = decoded(bed.java.ask("sasl step", values=[encoded(offer)]))
        with raises("LoginRefused: .*last message was altered"):
            exchange.send(flipped(last, -1))


def another_service(bed: Testbed) -> None:
    """The ticket is refused although the broker's keytab has its key."""
    bed.realm.export("hdfs/localhost", bed.home / "broker.keytab", AES_256)
    both_refused(bed, replace(start(bed), service_name="hdfs"), "for another service, .?hdfs/localhost@")


def unsupported_encryption(bed: Testbed, variant: str) -> None:
    of_ticket, of_session = (AES_SHA_2, AES_256) if variant == "ticket" else (AES_256, AES_SHA_2)
    login = start(bed, of_ticket, of_session)
    bed.realm.set_session_key_type(SERVICE, of_session)
    both_refused(bed, login, f"{variant.replace('-', ' ')} has the unsupported encryption type {AES_SHA_2}")


def stale_keytab(bed: Testbed) -> None:
    login = start(bed)
    newer = bed.realm.export(SERVICE, bed.home / "newer.keytab", AES_256)
    both_refused(bed, login, "the broker's keytab is stale: .* needs key version")
    newer.replace(bed.home / "broker.keytab")
    wait_for("a login with the new key", lambda: not error_of(lambda: authenticate(bed, first_message(bed, login))))
    with opened(bed.java, login):
        echo(bed.java, VALUES)


JAVA_CLIENTS = ("java", "java-mutual")
SCENARIOS: dict[Callable[..., None], tuple[str, ...]] = {
    round_trip: tuple(f"{client}.{kind}" for client in (*JAVA_CLIENTS, "kcat") for kind in TYPES),
    over_tls: (),
    name_rules: (),
    reauthentication: JAVA_CLIENTS,
    expired_ticket: (),
    clock_skew: (),
    replay: JAVA_CLIENTS,
    altered: (),
    another_service: (),
    unsupported_encryption: ("ticket", "session-key"),
    stale_keytab: (),
}
