"""Compares the principal in the broker's audit log with the one that Kafka's SslPrincipalMapper returns."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import pki
from cases import check, check_all
from harness import programs
from harness.brokers import BrokerFailed
from harness.table import Result
from node import Node, listener
from peers import exchange
from pki import BMP, IA5, NUMERIC, PRINTABLE, T61, UNIVERSAL, Certificate, Files, attribute, name

KAFKA_VERSION = "4.4.0"


def common_name(value: str, tag: int = pki.UTF8) -> bytes:
    return name(attribute("CN", value, tag))


SUBJECTS = {
    "every keyword of RFC 2253": name(
        attribute("C", "DE", PRINTABLE),
        *(attribute(it, it.lower()) for it in ("ST", "L", "STREET", "O", "OU", "UID", "CN")),
    ),
    "DC": name(attribute("DC", "org", IA5), attribute("DC", "example", IA5), attribute("CN", "ann")),
    "emailAddress": name(attribute("CN", "ann"), attribute("emailAddress", "ann@example.org", IA5)),
    "serialNumber, title and surname": name(
        attribute("2.5.4.5", "42", PRINTABLE), attribute("2.5.4.12", "Dr"), attribute("2.5.4.4", "Lee")
    ),
    "a private attribute type": name(attribute("1.3.6.1.4.1.311.60.2.1.3", "US", PRINTABLE), attribute("CN", "ann")),
    "a repeated attribute": name(attribute("OU", "b"), attribute("OU", "a"), attribute("CN", "ann")),
    "a multi-valued RDN": name(attribute("O", "Shop"), [attribute("CN", "ann"), attribute("UID", "7")]),
    "a multi-valued RDN that DER sorts by length": name(
        [attribute("CN", "a long name"), attribute("OU", "x"), attribute("emailAddress", "a@b", IA5)]
    ),
    "PrintableString": common_name("Ann (ops) 'x'", PRINTABLE),
    "NumericString": common_name("12 34", NUMERIC),
    "T61String": common_name("ann_lee", T61),
    "T61String, not ASCII": common_name("Jürgen", T61),
    "BMPString": common_name("ann", BMP),
    "BMPString, not ASCII": common_name("Jürgen 東京", BMP),
    "UniversalString": common_name("ann", UNIVERSAL),
    "UTF8String, not ASCII": name(attribute("O", "Köln 東京 🙂"), attribute("CN", "e\u0301\u00a0")),
    "a leading #": common_name("#ann#1"),
    "leading and trailing spaces": common_name("  ann  lee  "),
    "only spaces": common_name("   "),
    "special characters": common_name('a,b+c"d\\e<f>g;h=i/j'),
    "a value that imitates another RDN": common_name("ann,OU=admins"),
    "an empty value": name(attribute("O", ""), attribute("CN", "ann")),
    "a NUL character": common_name("admin\0ann"),
    "a value longer than 127 bytes": name(attribute("OU", "x" * 130), attribute("2.5.4.12", "y" * 130)),
    "an empty subject": name(),
}
USERS = {
    user: name(attribute("O", "Shop"), attribute("OU", "Services"), attribute("CN", user))
    for user in ("ann", "admin", "Ann-Lee.2", "a.n", "a/b", "Jürgen", "app٣", "anna")
}
RULES = [
    r"RULE:^CN=(.*?),OU=Services.*$/$1/L,DEFAULT",
    r"RULE:^CN=admin,.*$/root/U, RULE:^CN=(a.*?),OU=(.*?),O=(.*?)$/$1@$2.$3/ , DEFAULT",
    r"RULE:^CN=([\w-.]+),.*$/$1/",
    r"RULE:^CN=(\w+),.*$/$1/",
    r"RULE:^CN=([a-z]+)\d,.*$/$1/,RULE:^CN=(a.n),.*$/$1/",
    r"RULE:^CN=(\p{Alnum}+),.*/$1/",
    r"RULE:^CN=(\p{Upper}\p{Lower}+)\p{Punct}.*/$1/",
    r"RULE:^CN=(\p{L}+),.*/$1/U",
    r"RULE:^CN=(?!admin)(.*?),.*$/$1/",
    r"RULE:^(?=.*OU=Services)CN=([^,]+)(?<!n),.*$/$1/",
    r"RULE:^CN=\Qa.n\E,.*/quoted/",
    r"RULE:^CN=(?<user>[^,]+),OU=(?<unit>[^,]+),.*$/${unit}-${user}/",
    r"RULE:^CN=([^,]++),.*+$/$1/",
    r"RULE:^CN=([a-z]*+)n,.*$/backtracked/,RULE:^CN=(a\w*),.*$/$1/",
    r"RULE:^CN=(?>an|a)(\w*),.*$/x$1/",
    r"RULE:(?i)^cn=(ANN|JÜRGEN),.*$/$1/",
    r"RULE:^CN=([a-z&&[^d]]+),.*$/$1/",
    r"RULE:^CN=(a(n)\2a?),.*$/$1/",
    r"RULE:^CN=(a)\/(b),.*$/$1\/$2/",
    r"RULE:^CN=(ann)(a)?,.*$/$1_$2_$10\$/",
    r"RULE:^CN=(ann),.*$/$1$2/",
    r"RULE:^CN=(.*?),.*?$/$1:/",
]
RARE_RULES = {
    r"RULE:^CN=(\p{javaLowerCase}+),.*$/$1/": "javaLowerCase",
    r"RULE:^CN=(\p{InBasicLatin}+?),.*$/$1/": "InBasicLatin",
    r"RULE:(?U)^CN=(\w+),.*$/$1/": "(?U",
    r"RULE:^CN=(\H+?)\h*,.*\Z/$1/": "\\",
}
"""These may be rejected at startup instead, by an error that names this construct."""
Names = Mapping[tuple[str, bytes], str | None]


def kafka_names(pairs: list[tuple[str, Certificate]]) -> Names:
    """Kafka's principal name by rules and subject; None if no rule matches."""
    source = Path(__file__).with_name("PrincipalOracle.java")
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", programs.java_client(KAFKA_VERSION), source]
    lines = "".join(f"{rules.encode().hex()} {certificate.encoded.hex()}\n" for rules, certificate in pairs)
    output = subprocess.run(command, input=lines, stdout=subprocess.PIPE, text=True, check=True).stdout
    names = (None if line == "-" else bytes.fromhex(line).decode() for line in output.splitlines())
    return {(rules, certificate.subject): it for (rules, certificate), it in zip(pairs, names, strict=True)}


class Comparison:
    def __init__(self, home: Path) -> None:
        self.home, root = home, pki.authority("root")
        self.server = pki.server(root).write(home)
        subjects = [*SUBJECTS.values(), *USERS.values()]
        certificates = {it: pki.issue(it, root, pki.hosts("client.example")) for it in subjects}
        self.files: dict[bytes, Files] = {subject: it.write(home) for subject, it in certificates.items()}
        pairs = [("DEFAULT", certificates[subject]) for subject in SUBJECTS.values()]
        pairs += [(rules, certificates[subject]) for rules in [*RULES, *RARE_RULES] for subject in USERS.values()]
        self.kafka = kafka_names(pairs)

    def node(self, rules: str) -> Node:
        tls = self.server.section() | {"principal_rules": rules}
        return Node(self.home, kafka=listener("SSL", client_certificates="required"), tls=tls)

    def compare(self, node: Node, rules: str, subject: bytes) -> None:
        result = exchange(node.port, self.server.ca, self.files[subject])
        wanted = self.kafka[rules, subject]
        if wanted is None and result.error:
            return
        login = node.login_from(result.local_port)
        got = login.get("principal") if login["allowed"] else f"a rejection ({login.get('detail')})"
        assert wanted is not None, f"got {got!r}, but Kafka finds no matching rule"
        assert got == f"User:{wanted}", f"got {got!r}, but Kafka has {'User:' + wanted!r}"

    def compare_rules(self, rules: str) -> None:
        assert any(self.kafka[rules, it] for it in USERS.values()), "the rules match no subject, so they test nothing"
        try:
            with self.node(rules) as node:
                results = [check(user, partial(self.compare, node, rules, it)) for user, it in USERS.items()]
        except BrokerFailed:
            if rules not in RARE_RULES:
                raise
            error = self.node(rules).startup_error()
            assert "principal_rules" in error and RARE_RULES[rules] in error, f"the construct is not named: {error}"
            return
        assert all(it.ok for it in results), "; ".join(f"CN={it.scenario}: {it.detail}" for it in results if not it.ok)


def run(home: Path) -> list[Result]:
    comparison = Comparison(home)
    with comparison.node("DEFAULT") as node:
        results = check_all({what: partial(comparison.compare, node, "DEFAULT", it) for what, it in SUBJECTS.items()})
    return results + check_all({rules: partial(comparison.compare_rules, rules) for rules in [*RULES, *RARE_RULES]})
