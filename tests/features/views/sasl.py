"""Signs in on a SASL_PLAINTEXT listener, where a login's authority is unused."""

from __future__ import annotations

from harness.login import Login
from harness.routes import Routes
from harness.wire import Wire


def signed_in(address: str, login: Login, timeout: float = 60.0) -> Wire:
    wire = Wire(address, timeout)
    wire.sign_in(login)
    return wire


def cli_flags(bootstrap: str, login: Login) -> list[str]:
    user = ["--user", login.user, "--password-file", str(login.password_file)]
    return ["--brokers", bootstrap, "--timeout", "60", "--security-protocol", "SASL_PLAINTEXT", *user]


class SaslRoutes(Routes):
    def to(self, address: str) -> Wire:
        if address not in self.wires:
            self.wires[address] = signed_in(address, self.login, self.timeout)
        return self.wires[address]
