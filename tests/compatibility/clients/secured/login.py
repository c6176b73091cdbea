"""The ways into a secured broker, and one client's login in the settings of each library."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

OAUTHBEARER = "OAUTHBEARER"
MTLS_LISTENER = "MTLS"
JAVA_SECURITY = "org.apache.kafka.common.security"


@dataclass(frozen=True)
class Way:
    name: str
    listener: str
    mechanism: str = ""

    @property
    def protocol(self) -> str:
        return "SSL" if self.listener == MTLS_LISTENER else self.listener


PLAINTEXT, SSL, MTLS = Way("PLAINTEXT", "PLAINTEXT"), Way("SSL", "SSL"), Way("mTLS", MTLS_LISTENER)
PLAIN = Way("PLAIN", "SASL_SSL", "PLAIN")
SCRAM_256 = Way("SCRAM-SHA-256", "SASL_PLAINTEXT", "SCRAM-SHA-256")
SCRAM_512 = Way("SCRAM-SHA-512", "SASL_SSL", "SCRAM-SHA-512")
OAUTH = Way(OAUTHBEARER, "SASL_SSL", OAUTHBEARER)
SECURED_WAYS = (SSL, MTLS, PLAIN, SCRAM_256, SCRAM_512, OAUTH)


def given(settings: dict[str, str]) -> dict[str, str]:
    return {key: value for key, value in settings.items() if value}


@dataclass(frozen=True)
class Login:
    """What a client needs for one way; the rest is empty."""

    bootstrap: str
    protocol: str
    mechanism: str = ""
    ca: str = ""
    cert: str = ""
    key: str = ""
    user: str = ""
    password: str = ""
    """With OAUTHBEARER, the secret that the client shows at `token_url`."""
    token_url: str = ""
    token: str = ""
    """For libraries that do not fetch one."""

    @property
    def principal(self) -> str:
        return f"User:CN={self.user}" if self.cert else f"User:{self.user if self.mechanism else 'ANONYMOUS'}"

    def java(self) -> dict[str, str]:
        config = {"bootstrap.servers": self.bootstrap, "security.protocol": self.protocol}
        if self.ca:
            config |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.ca}
        if self.cert:
            # Java takes key and certificate from one file.
            both = Path(self.key).with_name("both.pem")
            both.write_text(Path(self.key).read_text() + Path(self.cert).read_text())
            config |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(both)}
        if self.mechanism == OAUTHBEARER:
            client = f'clientId="{self.user}" clientSecret="{self.password}"'
            config |= {
                "sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required {client};",
                "sasl.login.callback.handler.class": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url": self.token_url,
            }
        elif self.mechanism:
            module = "plain.PlainLoginModule" if self.mechanism == "PLAIN" else "scram.ScramLoginModule"
            user = f'username="{self.user}" password="{self.password}"'
            config["sasl.jaas.config"] = f"{JAVA_SECURITY}.{module} required {user};"
        return config | given({"sasl.mechanism": self.mechanism})

    def librdkafka(self) -> dict[str, str]:
        config = {"bootstrap.servers": self.bootstrap, "security.protocol": self.protocol}
        config |= {"ssl.ca.location": self.ca, "ssl.certificate.location": self.cert, "ssl.key.location": self.key}
        if self.mechanism == OAUTHBEARER:
            config |= {
                "sasl.oauthbearer.method": "oidc",
                "sasl.oauthbearer.client.id": self.user,
                "sasl.oauthbearer.client.secret": self.password,
                "sasl.oauthbearer.token.endpoint.url": self.token_url,
            }
        elif self.mechanism:
            config |= {"sasl.username": self.user, "sasl.password": self.password}
        return given(config | {"sasl.mechanism": self.mechanism})

    def kafka_python(self) -> dict[str, str]:
        config = {"bootstrap_servers": self.bootstrap, "security_protocol": self.protocol}
        config |= {"ssl_cafile": self.ca, "ssl_certfile": self.cert, "ssl_keyfile": self.key}
        config |= {"sasl_plain_username": self.user, "sasl_plain_password": self.password}
        return given(config | {"sasl_mechanism": self.mechanism})
