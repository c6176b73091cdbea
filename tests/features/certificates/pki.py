"""Builds certificates field by field, including those that no tool would issue. Keys are P-256."""

from __future__ import annotations

import itertools
import ssl
import tempfile
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

INTEGER, BIT_STRING, OCTET_STRING, OID, SEQUENCE, SET, UTC_TIME = 0x02, 0x03, 0x04, 0x06, 0x30, 0x31, 0x17
UTF8, NUMERIC, PRINTABLE, T61, IA5, UNIVERSAL, BMP = 0x0C, 0x12, 0x13, 0x14, 0x16, 0x1C, 0x1E
CODECS = {T61: "latin-1", UNIVERSAL: "utf-32-be", BMP: "utf-16-be"}
ATTRIBUTES = {
    "CN": "2.5.4.3",
    "C": "2.5.4.6",
    "L": "2.5.4.7",
    "ST": "2.5.4.8",
    "STREET": "2.5.4.9",
    "O": "2.5.4.10",
    "OU": "2.5.4.11",
    "UID": "0.9.2342.19200300.100.1.1",
    "DC": "0.9.2342.19200300.100.1.25",
    "emailAddress": "1.2.840.113549.1.9.1",
}
NOW = datetime.now(UTC).replace(microsecond=0)
SERIALS = itertools.count(0x1000)

CA, NOT_CA = x509.BasicConstraints(True, None), x509.BasicConstraints(False, None)
SERVER_ONLY = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
CLIENT_ONLY = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH])


def der(tag: int, *parts: bytes) -> bytes:
    body = b"".join(parts)
    if len(body) < 0x80:
        return bytes([tag, len(body)]) + body
    length = len(body).to_bytes((len(body).bit_length() + 7) // 8)
    return bytes([tag, 0x80 | len(length)]) + length + body


def oid(dotted: str) -> bytes:
    first, second, *rest = map(int, dotted.split("."))
    body = []
    for arc in (40 * first + second, *rest):
        body += [0x80 | arc >> shift & 0x7F for shift in range((arc.bit_length() - 1) // 7 * 7, 0, -7)] + [arc & 0x7F]
    return der(OID, bytes(body))


def attribute(kind: str, value: str, tag: int = UTF8) -> bytes:
    return der(SEQUENCE, oid(ATTRIBUTES.get(kind, kind)), der(tag, value.encode(CODECS.get(tag, "utf-8"))))


def name(*rdns: bytes | list[bytes]) -> bytes:
    """A distinguished name in encoding order, the reverse of RFC 2253's. A list is a multi-valued RDN."""
    return der(SEQUENCE, *(der(SET, *sorted(rdn)) if isinstance(rdn, list) else der(SET, rdn) for rdn in rdns))


def hosts(*names: str) -> x509.SubjectAlternativeName:
    return x509.SubjectAlternativeName([x509.DNSName(it) for it in names])


def day(offset: int) -> datetime:
    return NOW + timedelta(days=offset)


@dataclass(frozen=True)
class Files:
    """PEM files: a certificate chain, its key, and the certificates that its peers trust."""

    cert: Path
    key: Path
    ca: Path

    def identity(self) -> dict[str, Path]:
        """The `cert` and `key` of a configuration section."""
        return {"cert": self.cert, "key": self.key}

    def section(self) -> dict[str, Path]:
        return {**self.identity(), "ca": self.ca}

    def flags(self) -> list[object]:
        return ["--cert", self.cert, "--tls-key", self.key]


@dataclass(frozen=True)
class Certificate:
    subject: bytes
    encoded: bytes
    key: ec.EllipticCurvePrivateKey
    issuer: Certificate | None

    @property
    def pem(self) -> str:
        return ssl.DER_cert_to_PEM_cert(self.encoded)

    def path(self) -> list[Certificate]:
        """From this certificate to its root."""
        return [self, *(self.issuer.path() if self.issuer else [])]

    def write(self, home: Path, *trusted: Certificate) -> Files:
        """The chain has no root. The CA file has the `trusted` certificates, or else the root."""
        directory = Path(tempfile.mkdtemp(prefix="pki-", dir=home))
        files, path = Files(directory / "tls.crt", directory / "tls.key", directory / "ca.crt"), self.path()
        files.cert.write_text("".join(it.pem for it in path[:-1] or path))
        files.key.write_bytes(self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        files.ca.write_text("".join(it.pem for it in trusted or path[-1:]))
        return files

    def write_without_key(self, home: Path) -> Files:
        """With another private key that claims this certificate's public key, so that OpenSSL loads the pair."""
        other = ec.generate_private_key(ec.SECP256R1()).private_numbers().private_value.to_bytes(32)
        own = self.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
        forged = own.replace(self.key.private_numbers().private_value.to_bytes(32), other)
        assert forged != own
        files = self.write(home)
        files.key.write_text(ssl.DER_cert_to_PEM_cert(forged).replace("CERTIFICATE", "PRIVATE KEY"))
        return files


def extension(subject: bytes, value: x509.ExtensionType) -> bytes:
    """Critical where RFC 5280 requires it."""
    is_only_name = isinstance(value, x509.SubjectAlternativeName) and subject == name()
    is_constraint = isinstance(value, x509.BasicConstraints | x509.NameConstraints)
    critical = b"\x01\x01\xff" if is_only_name or is_constraint else b""
    return der(SEQUENCE, oid(value.oid.dotted_string), critical, der(OCTET_STRING, value.public_bytes()))


def issue(
    subject: str | bytes,
    issuer: Certificate | None,
    *extensions: x509.ExtensionType,
    days: tuple[int, int] = (-1, 365),
    key: ec.EllipticCurvePrivateKey | None = None,
) -> Certificate:
    """Self-signed without an issuer, and X.509 v1 without extensions. A `str` subject is a common name."""
    subject = name(attribute("CN", subject)) if isinstance(subject, str) else subject
    key = key or ec.generate_private_key(ec.SECP256R1())
    ecdsa_with_sha256 = der(SEQUENCE, oid("1.2.840.10045.4.3.2"))
    body = der(
        SEQUENCE,
        der(0xA0, der(INTEGER, b"\x02")) if extensions else b"",
        der(INTEGER, next(SERIALS).to_bytes(2)),
        ecdsa_with_sha256,
        issuer.subject if issuer else subject,
        der(SEQUENCE, *(der(UTC_TIME, day(it).strftime("%y%m%d%H%M%SZ").encode()) for it in days)),
        subject,
        key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo),
        der(0xA3, der(SEQUENCE, *(extension(subject, it) for it in extensions))) if extensions else b"",
    )
    signature = (issuer.key if issuer else key).sign(body, ec.ECDSA(hashes.SHA256()))
    return Certificate(subject, der(SEQUENCE, body, ecdsa_with_sha256, der(BIT_STRING, b"\0", signature)), key, issuer)


def authority(common_name: str) -> Certificate:
    return issue(common_name, None, CA, days=(-1, 3650))


def server(issuer: Certificate) -> Certificate:
    """An ordinary certificate for localhost."""
    return issue("server", issuer, NOT_CA, hosts("localhost"))
