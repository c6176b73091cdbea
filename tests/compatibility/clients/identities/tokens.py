"""Delegation tokens through Kafka's admin client, and logins with them."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from harness.table import expect
from remote import Refused
from secured.libraries import VALUES, echo, opened, refused
from secured.login import JAVA_SECURITY, SCRAM_256, SCRAM_512, Login, Way

from . import kerberos
from .testbed import Testbed, raises, wait_for, wait_until

OWNER = "owner"
HOUR_MS, DAY_MS, WEEK_MS = 3_600_000, 86_400_000, 604_800_000
DEFAULT = NOW = -1
"""As a lifetime or a renewal period, and as the time until a token expires."""
EXPIRED = "SaslAuthenticationException: .*the delegation token has expired"
INVALID = "SaslAuthenticationException: .*invalid credentials"
Token = dict[str, Any]


@dataclass(frozen=True)
class TokenLogin(Login):
    """`user` is the owner, `token` the id, and `password` the HMAC."""

    def java(self) -> dict[str, str]:
        options = f'username="{self.token}" password="{self.password}" tokenauth=true'
        return super().java() | {"sasl.jaas.config": f"{JAVA_SECURITY}.scram.ScramLoginModule required {options};"}


def secret_config(bed: Testbed) -> dict[str, str]:
    """Writes a new secret, and returns the broker's setting for it."""
    (bed.home / "secret").write_text(secrets.token_hex(16))
    return {"delegation_tokens_secret": f"file:{bed.home / 'secret'}"}


def start(bed: Testbed) -> Login:
    """Starts a broker, and returns the login of a user with a topic."""
    bed.start(**secret_config(bed))
    bed.give_topic(OWNER)
    return bed.broker.enrol(OWNER, SCRAM_256)


def create(bed: Testbed, login: Login, *renewers: str, lifetime_ms: int = DEFAULT) -> Token:
    return bed.java.admin(login, "create token", lifetime_ms, *renewers)


def login_with(bed: Testbed, token: Token, way: Way = SCRAM_256) -> TokenLogin:
    login = TokenLogin(**vars(bed.broker.nameless(way)))
    return replace(login, user=token["owner"].removeprefix("User:"), token=token["id"], password=token["hmac"])


def round_trip(bed: Testbed, login: Login) -> None:
    with opened(bed.java, login):
        echo(bed.java, VALUES)


def create_and_log_in(bed: Testbed) -> None:
    """A token has its owner's rights, with both SCRAM mechanisms."""
    owner = start(bed)
    bed.give_topic("another")
    token = create(bed, owner, "renewer")
    expect("principals", (token["owner"], token["renewers"]), (owner.principal, ["User:renewer"]))
    expect("lifetimes", (token["expires"] - token["issued"], token["latest"] - token["issued"]), (DAY_MS, WEEK_MS))
    expect("described", bed.java.admin(owner, "describe tokens"), [token])
    for way in (SCRAM_256, SCRAM_512):
        round_trip(bed, login_with(bed, token, way))

    login = login_with(bed, token)
    expect("topics", bed.java.admin(login, "topics"), [OWNER])
    refused(bed.java, replace(login, password=create(bed, owner)["hmac"]), INVALID)
    # Without tokenauth=true, the id is a user name.
    refused(bed.java, replace(owner, user=token["id"], password=token["hmac"]), INVALID)
    audit = bed.broker.audit_file
    wait_for("the token's id in the audit log", lambda: f"delegation token {token['id']}" in audit.read_text())
    expect("the HMAC is in a log", token["hmac"] in audit.read_text() + bed.broker.log(), False)


def of_kerberos_user(bed: Testbed) -> None:
    round_trip(bed, login_with(bed, create(bed, kerberos.start(bed, **secret_config(bed)))))


def restart(bed: Testbed) -> None:
    """A token, its renewal and another's revocation survive a kill. A new secret ends the token."""
    owner = start(bed)
    token, revoked = create(bed, owner), create(bed, owner)
    token["expires"] = bed.java.admin(owner, "renew token", token["hmac"], HOUR_MS)
    bed.java.admin(owner, "expire token", revoked["hmac"], NOW)
    bed.restart()
    owner = replace(owner, bootstrap=bed.broker.nameless(SCRAM_256).bootstrap)
    round_trip(bed, login_with(bed, token))
    expect("described", bed.java.admin(owner, "describe tokens"), [token])
    refused(bed.java, login_with(bed, revoked), INVALID)

    secret_config(bed)
    wait_for("the token's end", lambda: not bed.java.admin(owner, "describe tokens"))
    refused(bed.java, login_with(bed, token), "SaslAuthenticationException: .*another delegation_tokens.secret")
    with raises("DelegationTokenExpiredException"):
        bed.java.admin(owner, "renew token", token["hmac"], HOUR_MS)


def renewal(bed: Testbed) -> None:
    """A renewer keeps open clients working beyond the expiry with which they logged in, up to the token's lifetime."""
    owner = start(bed)
    renewer = bed.broker.enrol("renewer", SCRAM_256)
    for period_ms in (3_000, 12_000, 48_000):
        token = create(bed, owner, renewer.user, lifetime_ms=HOUR_MS)
        login = login_with(bed, token)
        expires = bed.java.admin(renewer, "renew token", token["hmac"], period_ms) / 1000
        try:
            bed.java.admin(login, "topics")
            renewed = bed.java.admin(renewer, "renew token", token["hmac"], DAY_MS)
            break
        except Refused:
            # A slow machine needs a longer period.
            if time.time() < expires:
                raise
    else:
        raise TimeoutError("each token expired before its renewal")
    expect("the renewed expiry", renewed, token["issued"] + HOUR_MS)
    wait_until(expires)
    expect("topics", bed.java.admin(login, "topics"), [OWNER])
    round_trip(bed, login)


def expiry(bed: Testbed) -> None:
    """A token ends with its lifetime, or at the time that its owner sets, also for open connections."""
    owner = start(bed)
    token, brief = create(bed, owner), create(bed, owner, lifetime_ms=1000)
    login = login_with(bed, token)
    with opened(bed.java, login):
        echo(bed.java, VALUES)
        expect("topics", bed.java.admin(login, "topics"), [OWNER])
        wait_until(bed.java.admin(owner, "expire token", token["hmac"], 1000) / 1000 + 0.001)
        with raises(EXPIRED):
            bed.java.admin(login, "topics")
        with raises(EXPIRED):
            bed.java.receive(1)
    refused(bed.java, login_with(bed, brief), EXPIRED)
    with raises("DelegationTokenExpiredException"):
        bed.java.admin(owner, "renew token", brief["hmac"], HOUR_MS)
    expect("described", bed.java.admin(owner, "describe tokens"), [])


def revocation(bed: Testbed) -> None:
    """The next request on an open connection fails, and the owner's other token still works."""
    owner = start(bed)
    token, other = create(bed, owner), create(bed, owner)
    login = login_with(bed, token)
    expect("topics", bed.java.admin(login, "topics"), [OWNER])
    bed.java.admin(owner, "expire token", token["hmac"], NOW)
    with raises(INVALID):
        bed.java.admin(login, "topics")
    with raises("DelegationTokenNotFoundException"):
        bed.java.admin(owner, "renew token", token["hmac"], HOUR_MS)
    expect("described", bed.java.admin(owner, "describe tokens"), [other])
    expect("topics with the other token", bed.java.admin(login_with(bed, other), "topics"), [OWNER])


def token_cannot_manage_tokens(bed: Testbed) -> None:
    token = create(bed, start(bed))
    for call in (("create token", DEFAULT), ("renew token", token["hmac"], DEFAULT), ("describe tokens",)):
        with raises("UnsupportedByAuthenticationException"):
            bed.java.admin(login_with(bed, token), *call)


def another_user(bed: Testbed) -> None:
    """Even with the HMAC, another user can neither renew nor expire a token."""
    owner = start(bed)
    token, other = create(bed, owner), bed.broker.enrol("other", SCRAM_256)
    expect("described to another user", bed.java.admin(other, "describe tokens"), [])
    expect("described by its owner's name", bed.java.admin(other, "describe tokens", OWNER), [])
    for call, period in (("renew token", HOUR_MS), ("expire token", NOW)):
        with raises("DelegationTokenOwnerMismatchException"):
            bed.java.admin(other, call, token["hmac"], period)
    expect("described to its owner", bed.java.admin(owner, "describe tokens", OWNER), [token])


def namesake_of_admin(bed: Testbed) -> None:
    """A Kerberos user who is also called admin cannot get the super user's rights through its token."""
    keytab = bed.realm.export("admin/laptop", bed.home / "namesake.keytab", kerberos.AES_256)
    login = kerberos.start(bed, kerberos_principal_rules="DEFAULT", **secret_config(bed))
    namesake = replace(login, client="admin/laptop", keytab=keytab)
    token = create(bed, bed.broker.admin_login())
    create(bed, bed.broker.enrol(OWNER, SCRAM_256), "admin")
    expect("described to the namesake", bed.java.admin(namesake, "describe tokens"), [])
    with raises("DelegationTokenOwnerMismatchException"):
        bed.java.admin(namesake, "renew token", token["hmac"], HOUR_MS)
    wait_for("the denial in the audit log", lambda: "not the owner" in bed.broker.audit_file.read_text())


SCENARIOS: dict[Callable[..., None], tuple[str, ...]] = {
    create_and_log_in: (),
    of_kerberos_user: (),
    restart: (),
    renewal: (),
    expiry: (),
    revocation: (),
    token_cannot_manage_tokens: (),
    another_user: (),
    namesake_of_admin: (),
}
