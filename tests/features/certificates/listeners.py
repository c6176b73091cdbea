"""A certificate of its own for each listener, the inter-broker port and the admin port."""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path

import config_check
from cases import DEADLINE, check_all, title
from harness.table import Result, eventually, expect
from node import BROKER_NAME, Node, await_brokers, cluster_sections, listener, port_of
from peers import HTTP2_PREFACE, Browser, exchange, librdkafka, served_certificate
from pki import CA, NOT_CA, SERVER_ONLY, Certificate, authority, day, hosts, issue, server

EXPIRY = "ottla_security_certificate_expiry_timestamp_seconds"
PASSWORD = "the-admin-password"
SECURED = {"variables": {"PASSWORD": PASSWORD}, "security": {"admin_password": "env:PASSWORD"}}


def broker_certificate(issuer: Certificate, days: int = 365) -> Certificate:
    return issue("broker", issuer, NOT_CA, hosts("localhost", BROKER_NAME), days=(-1, days))


def expect_served(what: str, port: int, certificate: Certificate) -> None:
    assert served_certificate(port) == certificate.pem, f"{what} presents another certificate"


def each_port_presents_its_own_certificate(home: Path) -> None:
    default, first, second, admin = (server(authority(it)) for it in ("default", "first", "second", "admin"))
    private = broker_certificate(authority("private")).write(home)
    own, inheriting = listener("SSL", name="OWN", **second.write(home).identity()), listener("SSL", name="INHERITING")
    (cluster,) = cluster_sections(1, **private.section())
    with Node(
        home,
        kafka=listener("SSL", listener=[own, inheriting], **first.write(home).identity()),
        cluster=cluster,
        admin={"tls": True, **admin.write(home).identity()},
        tls=default.write(home).section(),
    ) as node:
        expect_served("[kafka]", node.port, first)
        expect_served("[[kafka.listener]]", port_of(own), second)
        expect_served("a listener without a certificate of its own", port_of(inheriting), default)
        expect_served("[admin]", node.admin_port, admin)
        exchange(port_of(cluster), private.ca, private, request=HTTP2_PREFACE, host=BROKER_NAME).accepted()


def each_port_trusts_only_its_own_ca(home: Path) -> None:
    roots = {it: authority(it) for it in ("tls", "kafka", "listener", "cluster")}
    holders = {section: broker_certificate(root).write(home) for section, root in roots.items()}
    required = partial(listener, "SSL", client_certificates="required")
    own, inheriting = required(name="OWN", ca=holders["listener"].ca), required(name="INHERITING")
    (cluster,) = cluster_sections(1, **holders["cluster"].section())
    kafka = required(listener=[own, inheriting], ca=holders["kafka"].ca)
    with Node(home, kafka=kafka, cluster=cluster, tls=holders["tls"].section()):
        connect = {
            "kafka": partial(exchange, port_of(kafka), holders["tls"].ca),
            "listener": partial(exchange, port_of(own), holders["tls"].ca),
            "tls": partial(exchange, port_of(inheriting), holders["tls"].ca),
            "cluster": partial(exchange, port_of(cluster), holders["cluster"].ca, request=HTTP2_PREFACE),
        }
        for section, attempt in connect.items():
            accepted = [issuer for issuer, files in holders.items() if attempt(files).error is None]
            expect(f"the CAs that the port with {section}.ca accepts", accepted, [section])


def no_tls_section_is_needed(home: Path) -> None:
    files = server(authority("root")).write(home)
    kafka = listener("SSL", client_certificates="required", **files.section())
    with Node(home, kafka=kafka, admin={"tls": True, **files.identity()}) as node:
        librdkafka(node.port, files.ca, files)
        Browser(node.admin_port, files.ca).expect(200, "/readyz")


def public_and_private_certificates(home: Path, public_in: str) -> None:
    """Public CAs issue certificates for servers only, and never for `cluster.tls_name`."""
    issuer = issue("public intermediate", authority("public root"), CA)
    public = issue("kafka", issuer, NOT_CA, hosts("localhost"), SERVER_ONLY).write(home)
    private = broker_certificate(authority("private root")).write(home)
    (home / "password").write_text(PASSWORD)
    login = ("--tls-ca", public.ca, "--user", "admin", "--password-file", home / "password")

    def member(number: int, cluster: dict[str, object]) -> Node:
        kafka, admin = listener("SASL_SSL"), {"tls": True}
        if public_in == "tls":
            tls, cluster = public.section(), cluster | private.section()
        else:
            tls, kafka, admin = private.section(), kafka | public.section(), admin | public.identity()
        return Node(home, number, kafka=kafka, cluster=cluster, admin=admin, tls=tls, **SECURED)

    clusters = cluster_sections(3)
    with member(1, clusters[0]) as first, member(2, clusters[1]), member(3, clusters[2]) as third:
        await_brokers(first, 3, *login)
        first.cli("topic", "create", "orders", "--partitions", 3, "--replication-factor", 3, *login).succeeded()
        first.cli("produce", "orders", *login, stdin=b"one\n").succeeded()
        consumed = third.cli("consume", "orders", "--exit-at-end", *login).succeeded()
        expect("the consumed records", consumed.split(), ["one"])
        Browser(third.admin_port, public.ca).log_in("admin", PASSWORD)
        # A client's CA must not be able to issue a broker's certificate.
        impostor = broker_certificate(issuer).write(home)
        exchange(port_of(clusters[0]), private.ca, impostor, request=HTTP2_PREFACE).rejected()


def a_listeners_certificate_is_reloaded(home: Path) -> None:
    root = authority("root")
    default, old, new = server(root), broker_certificate(root, 10), broker_certificate(root, 20)
    files, renewed = old.write(home), new.write(home)
    own = listener("SSL", name="OWN", **files.identity())
    with Node(home, kafka=listener("SSL", listener=[own]), tls=default.write(home).section()) as node:
        expect_served("the listener", port_of(own), old)
        renewed.key.replace(files.key)
        renewed.cert.replace(files.cert)
        eventually("the new certificate is served", lambda: served_certificate(port_of(own)) == new.pem, True, DEADLINE)
        eventually(EXPIRY, lambda: node.samples(EXPIRY), [day(20).timestamp()], DEADLINE)
        expect_served("the other listener", node.port, default)


def expect_expiry(node: Node, ca: Path, days: int) -> None:
    def samples() -> list[float]:
        metrics = Browser(node.admin_port, ca).expect(200, "/metrics")
        return [float(it) for it in re.findall(rf"^{EXPIRY}\S* (\S+)$", metrics, re.MULTILINE)]

    # The gauge is 0 until its first update.
    eventually(f"{EXPIRY} is set", lambda: any(samples()), True, DEADLINE)
    expect(f"{EXPIRY} in days", [(it - day(0).timestamp()) / 86400 for it in samples()], [days])


def expiry_follows_an_intermediate(home: Path) -> None:
    files = server(issue("intermediate", authority("root"), CA, days=(-1, 7))).write(home)
    with Node(home, kafka=listener("SSL"), admin={"tls": True}, tls=files.section()) as node:
        expect_expiry(node, files.ca, 7)


def expiry_is_the_earliest_of_all_ports(home: Path, earliest: str) -> None:
    root = authority("root")

    def identity(section: str) -> dict[str, Path]:
        issuer = issue("intermediate", root, CA, days=(-1, 7 if section == earliest else 100))
        return broker_certificate(issuer).write(home).identity()

    ca = root.write(home).ca
    more = [listener("SSL", name="OWN", **identity("kafka.listener")), listener("SSL", name="INHERITING")]
    with Node(
        home,
        kafka=listener("SSL", listener=more, **identity("kafka")),
        cluster=cluster_sections(1, **identity("cluster"))[0],
        admin={"tls": True, **identity("admin")},
        tls={"ca": ca, **identity("tls")},
    ) as node:
        expect_expiry(node, ca, 7)


def run(home: Path) -> list[Result]:
    cases = {}
    for section in ("tls", "kafka"):
        (home / section).mkdir()
        case = partial(public_and_private_certificates, home / section, section)
        cases[f"a cluster with a public certificate in [{section}] and a private one between brokers"] = case
    for test in (
        each_port_presents_its_own_certificate,
        each_port_trusts_only_its_own_ca,
        no_tls_section_is_needed,
        a_listeners_certificate_is_reloaded,
        expiry_follows_an_intermediate,
    ):
        cases[title(test)] = partial(test, home)
    for section in config_check.SECTIONS:
        cases[f"expiry follows the chain of [{section}]"] = partial(expiry_is_the_earliest_of_all_ports, home, section)
    return check_all(cases | config_check.cases(home))
