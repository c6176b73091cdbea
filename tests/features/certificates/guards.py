"""Certificates that must be rejected, each beside a similar one that must be accepted.

Every certificate is presented in each of five roles. Ottla has the same CA file in all of them.
"""

from __future__ import annotations

import ipaddress
import queue
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cases import DEADLINE, Case, check, check_all
from cryptography import x509
from harness.brokers import BrokerFailed
from harness.table import Result, expect
from mocks import TlsEndpoint
from node import BROKER_NAME, Node, cluster_sections, listener, ottla, port_of
from peers import API_VERSIONS_REQUEST, HTTP2_PREFACE, TLS_VERSIONS, exchange
from pki import CA, CLIENT_ONLY, NOT_CA, SERVER_ONLY, Certificate, Files, attribute, authority, hosts, issue, name

CLIENT, INBOUND, OUTBOUND = "as a client", "as a broker that connects", "as a broker that is connected to"
SERVER, ANY_HOST = "as the CLI's server", "as the CLI's server without the host name check"
ALL = frozenset({CLIENT, INBOUND, OUTBOUND, SERVER, ANY_HOST})
NONE: frozenset[str] = frozenset()
BROKER = frozenset({INBOUND, OUTBOUND})
NAMES = hosts("localhost", BROKER_NAME)
EXPIRED, FUTURE = (-30, -1), (1, 30)
TIMEOUT = ("--timeout", int(DEADLINE))


@dataclass(frozen=True)
class Guard:
    name: str
    files: Files
    accepted: frozenset[str]
    unspecified: frozenset[str]


class Catalog:
    """The certificates, and the CA file that lists `self.listed`."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.guards: list[Guard] = []
        self.listed: list[Certificate] = []
        self.root, self.unlisted = self.trust(authority("root")), authority("unlisted root")
        self.pinned_certificates()
        self.intermediates()
        self.validity()
        self.issuers_and_keys()
        self.key_usages()
        self.name_constraints()
        self.host_names()
        self.own = issue("broker", self.root, NAMES).write(home, *self.listed)

    def trust(self, certificate: Certificate) -> Certificate:
        self.listed.append(certificate)
        return certificate

    def add(
        self, what: str, leaf: Certificate, accepted: frozenset[str] = NONE, unspecified: frozenset[str] = NONE
    ) -> None:
        self.guards.append(Guard(what, leaf.write(self.home), accepted, unspecified))

    def pinned_certificates(self) -> None:
        pins = {
            "self-signed CA:FALSE certificate": (issue("pin 1", None, NOT_CA, NAMES), ALL),
            "CA:FALSE certificate of an unlisted CA": (issue("pin 2", self.unlisted, NOT_CA, NAMES), ALL),
            "self-signed v3 certificate without basicConstraints": (issue("pin 3", None, NAMES), ALL),
            "v1 certificate of an unlisted CA": (issue("localhost", self.unlisted), ALL - BROKER),
        }
        for what, (pin, accepted) in pins.items():
            self.add(f"listed {what}", self.trust(pin), accepted)
            signed = issue("admin", pin, NAMES)
            alone, with_issuer = signed.write(self.home), signed.write(self.home)
            alone.cert.write_text(signed.pem)
            with_issuer.cert.write_text(signed.pem + pin.pem)
            self.guards.append(Guard(f"signed by a listed {what}", alone, NONE, NONE))
            self.guards.append(Guard(f"signed by a listed {what}, which is in the chain", with_issuer, NONE, NONE))

        pin = pins["self-signed CA:FALSE certificate"][0]
        self.add("v1, signed by a listed CA:FALSE certificate", issue("localhost", pin))
        self.add("a listed certificate's subject with another key", issue("pin 1", None, NOT_CA, NAMES))
        self.add("a listed certificate's key with another subject", issue("admin", None, NOT_CA, NAMES, key=pin.key))
        self.add("a listed certificate, signed again", issue("pin 1", None, NOT_CA, NAMES, key=pin.key, days=(-1, 999)))

        self.add("signed by a listed v1 root", issue("leaf", self.trust(issue("v1 root", None)), NAMES), ALL)
        self_issued = self.trust(issue("namesake", authority("namesake")))
        self.add("signed by a listed v1 certificate that is self-issued only", issue("admin", self_issued, NAMES))

    def intermediates(self) -> None:
        def below(what: str, issuer: Certificate, accepted: frozenset[str] = NONE) -> None:
            self.add(f"below {what}", issue("leaf", issuer, NAMES), accepted)
            self.add(f"v1 below {what}", issue("localhost", issuer), accepted - BROKER)

        below("the root", self.root, ALL)
        below("an intermediate", issue("intermediate", self.root, CA), ALL)
        below("a v1 intermediate", issue("intermediate", self.root))
        below("a CA:FALSE intermediate", issue("intermediate", self.root, NOT_CA))
        below("an intermediate without basicConstraints", issue("intermediate", self.root, NAMES))
        below("an expired intermediate", issue("intermediate", self.root, CA, days=EXPIRED))
        last = issue("last", self.root, x509.BasicConstraints(True, 0))
        below("an intermediate with pathlen 0", last, ALL)
        below("one intermediate more than pathlen allows", issue("beyond", last, CA))

    def validity(self) -> None:
        for what, days in (("expired", EXPIRED), ("not yet valid", FUTURE)):
            self.add(what, issue("leaf", self.root, NAMES, days=days))
            self.add(f"v1, {what}", issue("localhost", self.root, days=days))
            self.add(f"listed, {what}", self.trust(issue(what, None, NOT_CA, NAMES, days=days)))
            self.add(f"listed CA:TRUE, {what}", self.trust(issue(f"{what} CA", None, CA, NAMES, days=days)))

    def issuers_and_keys(self) -> None:
        self.add("signed by an unlisted CA", issue("leaf", self.unlisted, NAMES))
        self.add("self-signed and unlisted", issue("leaf", None, CA, NAMES))
        impostor = authority("root")
        self.add("signed by another CA with the root's subject", issue("leaf", impostor, NAMES))
        self.add("v1, signed by another CA with the root's subject", issue("localhost", impostor))
        leaf = issue("leaf", impostor, NAMES)
        files = leaf.write(self.home)
        files.cert.write_text(leaf.pem + impostor.pem)
        self.guards.append(Guard("with an unlisted root of the same subject in the chain", files, NONE, NONE))

        for what, stolen in (
            ("v3", issue("leaf", self.root, NAMES)),
            ("v1", issue("localhost", self.root)),
            ("listed", self.trust(issue("stolen", None, NOT_CA, NAMES))),
        ):
            self.guards.append(Guard(f"{what}, without its key", stolen.write_without_key(self.home), NONE, NONE))

    def key_usages(self) -> None:
        servers, clients = frozenset({SERVER, ANY_HOST, OUTBOUND}), frozenset({CLIENT, INBOUND})
        for what, usage, accepted in (("serverAuth", SERVER_ONLY, servers), ("clientAuth", CLIENT_ONLY, clients)):
            self.add(f"{what} only", issue("leaf", self.root, NAMES, usage), accepted)
            self.add(f"listed, {what} only", self.trust(issue(what, None, NOT_CA, NAMES, usage)), accepted)

    def name_constraints(self) -> None:
        def permitting(*names: x509.GeneralName) -> x509.NameConstraints:
            return x509.NameConstraints(list(names), None)

        ours = permitting(x509.DNSName("localhost"), x509.DNSName(BROKER_NAME))
        others = permitting(x509.DNSName("example.org"))
        excluding = x509.NameConstraints(None, [x509.DNSName("localhost")])
        shop = permitting(x509.DirectoryName(x509.Name.from_rfc4514_string("O=Shop")))
        outside_shop = name(attribute("O", "Other"), attribute("CN", "localhost"))
        # A common name is a host name only where it is compared with one.
        no_host_check = frozenset({CLIENT, ANY_HOST})

        for place in ("root", "intermediate"):

            def limited(label: str, constraints: x509.NameConstraints, place: str = place) -> Certificate:
                issuer = issue(f"{place} {label}", None if place == "root" else self.root, CA, constraints)
                return self.trust(issuer) if place == "root" else issuer

            wide = limited("for our hosts", ours)
            self.add(f"within the {place}'s name constraints", issue("leaf", wide, NAMES), ALL)
            self.add(f"v1, within the {place}'s name constraints", issue("localhost", wide), ALL - BROKER)
            for what, constraints in (("permitted", others), ("excluded", excluding)):
                narrow, why = limited(what, constraints), f"violating the {place}'s {what} DNS names"
                self.add(why, issue("leaf", narrow, NAMES))
                self.add(f"v1, {why}", issue("localhost", narrow), NONE, no_host_check)
                self.add(f"only a CN, {why}", issue("localhost", narrow, NOT_CA), NONE, no_host_check)
            narrow, why = limited("for the shop", shop), f"violating the {place}'s permitted subjects"
            self.add(why, issue(outside_shop, narrow, NAMES))
            self.add(f"v1, {why}", issue(outside_shop, narrow))

    def host_names(self) -> None:
        other, nameless = hosts("other.example"), frozenset({CLIENT, ANY_HOST})
        address = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("192.0.2.1"))])
        self.add("for another host", issue("leaf", self.root, other), nameless)
        self.add("for another host, with the right CN", issue("localhost", self.root, other), nameless)
        self.add("v1, for another host", issue("other.example", self.root), nameless)
        self.add("listed, for another host", self.trust(issue("elsewhere", None, NOT_CA, other)), nameless)
        self.add("the right CN, and only an IP address as SAN", issue("localhost", self.root, address), ALL - BROKER)
        self.add("without cluster.tls_name", issue("leaf", self.root, hosts("localhost")), ALL - BROKER)
        self.add("cluster.tls_name only as CN", issue(BROKER_NAME, self.root, NOT_CA), nameless)
        # X.509 v1 has no other place for a name.
        self.add("v1, cluster.tls_name as CN", issue(BROKER_NAME, self.root), nameless | BROKER)


def verdict(accepted: bool) -> str:
    return "accepted" if accepted else "rejected"


def cases_for(role: str, catalog: Catalog, test: partial[None]) -> dict[str, Case]:
    specified = (guard for guard in catalog.guards if role not in guard.unspecified)
    return {f"{it.name}, {role}": partial(test, it.files, role in it.accepted) for it in specified}


def in_order(cases: dict[str, Case]) -> list[Result]:
    return [check(what, case) for what, case in cases.items()]


def connect_to(port: int, request: bytes, ca: Path, files: Files, accepted: bool) -> None:
    for version in TLS_VERSIONS:
        error = exchange(port, ca, files, version, request).error
        expect(f"{version.name} ({error or 'no error'})", verdict(error is None), verdict(accepted))


def broker_as_server(home: Path, catalog: Catalog) -> list[Result]:
    kafka, (cluster,) = listener("SSL", client_certificates="required"), cluster_sections(1)
    with Node(home, kafka=kafka, cluster=cluster, tls=catalog.own.section()) as node:
        client = partial(connect_to, node.port, API_VERSIONS_REQUEST, catalog.own.ca)
        inbound = partial(connect_to, port_of(cluster), HTTP2_PREFACE, catalog.own.ca)
        return in_order(cases_for(CLIENT, catalog, client) | cases_for(INBOUND, catalog, inbound))


@contextmanager
def joining(node: Node) -> Iterator[None]:
    """Run a broker that never becomes ready, because its seed is not a broker."""
    with ThreadPoolExecutor(1) as pool:
        starting = pool.submit(node.start, 100 * DEADLINE)
        try:
            yield
        finally:
            while not starting.done():
                node.kill()
            node.remove()
            assert isinstance(starting.exception(), BrokerFailed), "the broker became ready without a cluster"


def broker_as_client(home: Path, catalog: Catalog) -> list[Result]:
    """Each certificate is presented by one of the seeds of a broker that tries to join a cluster."""

    def judge(outcomes: dict[Files, queue.Queue[bool]], files: Files, accepted: bool) -> None:
        try:
            outcome = outcomes[files].get(timeout=max(0, deadline - time.monotonic()))
        except queue.Empty:
            raise AssertionError(f"the broker sent neither data nor an alert: {node.log()[-300:]}") from None
        expect("the handshake", verdict(outcome), verdict(accepted))

    with ExitStack() as stack:
        seeds = {guard.files: stack.enter_context(TlsEndpoint()) for guard in catalog.guards}
        outcomes = {files: seed.present(files) for files, seed in seeds.items()}
        cluster = cluster_sections(1)[0] | {"seeds": [f"127.0.0.1:{seed.port}" for seed in seeds.values()]}
        node = Node(home, cluster=cluster, tls=catalog.own.section())
        deadline = time.monotonic() + 2 * DEADLINE
        with joining(node):
            return in_order(cases_for(OUTBOUND, catalog, partial(judge, outcomes)))


def cli_as_client(home: Path, catalog: Catalog, role: str) -> list[Result]:
    """The CLI reaches a plaintext broker through an endpoint that presents each certificate in turn."""
    profile = home / f"{role}.properties"
    algorithm = "" if role == ANY_HOST else "https"
    profile.write_text(
        f"security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={catalog.own.ca}\n"
        f"ssl.endpoint.identification.algorithm={algorithm}\n"
    )

    def list_topics(host: str, files: Files, accepted: bool) -> None:
        # Whether the key is the certificate's is checked by different code in each version of TLS.
        versions = TLS_VERSIONS if files in keyless else TLS_VERSIONS[-1:]
        for version in versions:
            outcomes = endpoint.present(files, version)
            output = ottla("topic", "list", "--profile", profile, "--brokers", f"{host}:{endpoint.port}", *TIMEOUT)
            if accepted:
                output.succeeded()
            else:
                assert outcomes.empty() or not outcomes.get(), "the CLI sent a request"
                assert "TLS" in output.failed(), f"the CLI failed for another reason: {output.text}"

    keyless = {guard.files for guard in catalog.guards if guard.name.endswith("without its key")}
    by_address = {
        f"a certificate for localhost at 127.0.0.1, {role}": catalog.own,
        f"an IP address only as CN, {role}": issue("127.0.0.1", catalog.root, NOT_CA).write(home),
    }
    cases = cases_for(role, catalog, partial(list_topics, "localhost"))
    cases |= {what: partial(list_topics, "127.0.0.1", files, role == ANY_HOST) for what, files in by_address.items()}
    endpoint = TlsEndpoint()
    with endpoint, Node(home, kafka=listener("PLAINTEXT", advertise=f"localhost:{endpoint.port}")) as node:
        endpoint.upstream = node.port
        return in_order(cases)


def own_certificate_with_only_a_common_name(home: Path, catalog: Catalog) -> None:
    files = issue(BROKER_NAME, catalog.root, NOT_CA).write(home)
    error = Node(home, cluster=cluster_sections(1)[0], tls=files.section()).startup_error()
    assert "cluster.tls_name" in error, f"the error does not name cluster.tls_name: {error}"


def run(home: Path) -> list[Result]:
    catalog = Catalog(home)
    verifiers = [broker_as_server, broker_as_client, *(partial(cli_as_client, role=it) for it in (SERVER, ANY_HOST))]
    with ThreadPoolExecutor(len(verifiers)) as pool:
        results = [result for part in pool.map(lambda it: it(home, catalog), verifiers) for result in part]
    own = partial(own_certificate_with_only_a_common_name, home, catalog)
    return results + check_all({"a broker does not start with cluster.tls_name only as CN": own})
