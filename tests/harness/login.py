"""What a client needs for a SASL_SSL listener, in the words of each client that the scripts drive."""

from __future__ import annotations

import secrets
import ssl
from dataclasses import dataclass
from pathlib import Path


def trusting(authority: Path) -> ssl.SSLContext:
    """TLS that checks a server's certificate and name, by the authorities in this file alone."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(authority)
    return context


@dataclass(frozen=True)
class Login:
    """A user with a password, and the file of the authorities that it trusts."""

    authority: Path
    user: str
    password_file: Path

    @staticmethod
    def drawn(authority: Path, user: str, password_file: Path) -> Login:
        """With a new password, which is written to the file. No broker knows it yet."""
        password_file.write_text(secrets.token_hex(16))
        return Login(authority, user, password_file)

    @property
    def password(self) -> str:
        return self.password_file.read_text().strip()

    def flags(self) -> list[str]:
        """For the `ottla` program."""
        return ["--tls-ca", str(self.authority), "--user", self.user, "--password-file", str(self.password_file)]

    def librdkafka(self) -> dict[str, object]:
        return {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.authority),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": self.user,
            "sasl.password": self.password,
        }

    def java(self) -> dict[str, object]:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        return {
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self.authority),
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.jaas.config": f'{module} required username="{self.user}" password="{self.password}";',
        }
