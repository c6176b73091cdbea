"""OAUTHBEARER logins with key sets from files and URLs."""

from __future__ import annotations

import json
import struct
import tempfile
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import pki
from cases import DEADLINE, Case, check_all, title
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from harness.table import Result, eventually, expect
from harness.wire import SASL_AUTHENTICATE, SASL_HANDSHAKE, Wire, string
from mocks import Proxy, WebServer
from node import Node, listener
from secured.issuer import encoded

ISSUER, AUDIENCE = "the-issuer", "kafka"


class Key:
    """A signing key: P-256, or RSA."""

    def __init__(self, kid: str | None = "first", is_rsa: bool = False) -> None:
        self.private = rsa.generate_private_key(65537, 2048) if is_rsa else ec.generate_private_key(ec.SECP256R1())
        self.header = {"alg": "RS256" if is_rsa else "ES256", **({"kid": kid} if kid else {})}
        public = self.private.public_key().public_numbers()
        if is_rsa:
            numbers = {"kty": "RSA", "n": encoded(public.n.to_bytes(256)), "e": "AQAB"}
        else:
            x, y = (encoded(it.to_bytes(32)) for it in (public.x, public.y))
            numbers = {"kty": "EC", "crv": "P-256", "x": x, "y": y}
        self.jwk: dict[str, object] = {**self.header, **numbers}

    def token(self) -> str:
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": "ann", "exp": int(time.time()) + 3600}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in (self.header, claims))
        if isinstance(self.private, rsa.RSAPrivateKey):
            signature = self.private.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256())
        else:
            pair = decode_dss_signature(self.private.sign(signed.encode(), ec.ECDSA(hashes.SHA256())))
            signature = b"".join(it.to_bytes(32) for it in pair)
        return f"{signed}.{encoded(signature)}"


def key_set(*keys: Key) -> bytes:
    return json.dumps({"keys": [key.jwk for key in keys]}).encode()


def publish(web: WebServer, *keys: Key) -> str:
    web.pages["/keys"] = (200, {"Content-Type": "application/json"}, key_set(*keys))
    return f"{web.url}/keys"


def redirect(web: WebServer, path: str, location: str, status: int = 302) -> str:
    web.pages[path] = (status, {"Location": location}, b"")
    return web.url + path


def key_file(home: Path, *keys: Key) -> Path:
    file = Path(tempfile.mkdtemp(dir=home)) / "keys.json"
    file.write_bytes(key_set(*keys))
    return file


def web_certificate(home: Path, host: str = "localhost") -> pki.Files:
    return pki.issue("web", pki.authority("private root"), pki.hosts(host)).write(home)


def broker(home: Path, jwks: object, variables: Mapping[str, str] | None = None, **oauth: object) -> Node:
    oauth = {"jwks": jwks, "issuer": ISSUER, "audience": [AUDIENCE], **oauth}
    return Node(home, 1, variables, kafka=listener("SASL_PLAINTEXT"), oauth=oauth)


def accepts(node: Node, key: Key) -> bool:
    with Wire(node.bootstrap, DEADLINE) as wire:
        expect("SaslHandshake", wire.request(SASL_HANDSHAKE, 1, string("OAUTHBEARER")).number("h"), 0)
        message = f"n,,\x01auth=Bearer {key.token()}\x01\x01".encode()
        response = wire.request(SASL_AUTHENTICATE, 1, struct.pack(">i", len(message)) + message)
        code, _, challenge = response.number("h"), response.string(), response.bytes(response.number("i"))
        # RFC 7628 reports a bad token as a challenge, without an error code.
        return code == 0 and not challenge


def is_disconnected(node: Node, key: Key) -> bool:
    """A broker that cannot fetch a token's key closes the connection, so that the client retries."""
    try:
        accepts(node, key)
    except ConnectionError:
        return True
    return False


def expect_accepted(node: Node, key: Key) -> None:
    assert accepts(node, key), f"a valid token was rejected: {node.log()[-400:]}"


def an_empty_file_withdraws_the_keys(home: Path) -> None:
    key = Key()
    file = key_file(home, key)
    with broker(home, file) as node:
        expect_accepted(node, key)
        key_file(home).replace(file)
        # A broker that keeps the old keys reports the file as unusable, which ends the wait.
        unusable = partial(node.metric, "ottla_security_files_unusable")
        eventually("the file is read again", lambda: unusable() > 0 or not accepts(node, key), True, DEADLINE)
        assert not accepts(node, key), "the withdrawn key is still accepted"
        key_file(home, key).replace(file)
        eventually("the restored key is accepted", lambda: accepts(node, key), True, DEADLINE)


def await_fetch(node: Node, web: WebServer, key: Key) -> None:
    """Log in until that makes the broker fetch the key set, which it does at most every five seconds."""
    before = len(web.requests)

    def has_fetched() -> bool:
        is_disconnected(node, key)
        return len(web.requests) > before

    eventually("the key set is fetched again", has_fetched, True, DEADLINE)


def an_empty_set_at_a_url_withdraws_the_keys(home: Path) -> None:
    key = Key()
    with WebServer() as web, broker(home, publish(web, key)) as node:
        expect_accepted(node, key)
        publish(web)
        await_fetch(node, web, Key("unknown"))
        eventually("the withdrawn key is accepted", lambda: accepts(node, key), False, DEADLINE)


def a_failing_url_keeps_the_keys(home: Path) -> None:
    key = Key()
    with WebServer() as web, broker(home, publish(web, key)) as node:
        expect_accepted(node, key)
        web.pages["/keys"] = (503, {}, key_set())
        await_fetch(node, web, Key("unknown"))
        expect_accepted(node, key)


def a_token_without_kid_works_after_a_rotation(home: Path) -> None:
    old, new = Key(kid=None), Key(kid=None)
    with WebServer() as web, broker(home, publish(web, old)) as node:
        expect_accepted(node, old)
        publish(web, new)
        # The deadline is well below the five minutes after which the broker fetches the keys anyway.
        eventually("the new key is accepted", lambda: accepts(node, new), True, DEADLINE)
        assert not accepts(node, old), "the old key is still accepted"


def null_members_are_ignored(home: Path) -> None:
    keys = [Key("rsa", is_rsa=True), Key("ec")]
    for key in keys:
        key.jwk = dict.fromkeys(("use", "key_ops", "x5c", "crv", "x", "y", "n", "e")) | key.jwk | {"alg": None}
    with broker(home, key_file(home, *keys)) as node:
        for key in keys:
            expect_accepted(node, key)


def redirects_are_followed(home: Path) -> None:
    key = Key()
    with WebServer() as first, WebServer() as second:
        redirect(second, "/308", publish(second, key), 308)
        redirect(second, "/307", "308", 307)
        redirect(first, "/302", f"{second.url}/307", 302)
        with broker(home, redirect(first, "/301", "/302", 301)) as node:
            expect_accepted(node, key)


def a_redirect_loop_ends(home: Path) -> None:
    with WebServer() as web, broker(home, redirect(web, "/loop", "/loop")) as node:
        assert is_disconnected(node, Key()), "a token was judged without keys"
        eventually("the key set is requested", lambda: bool(web.requests), True, DEADLINE)
        # A client without a limit would go on until its timeout, with thousands of requests.
        assert len(web.requests) < 200, f"{len(web.requests)} redirects were followed"


def redirects_lead_from_http_to_https(home: Path) -> None:
    key, files = Key(), web_certificate(home)
    with WebServer() as plain, WebServer(files) as secure:
        url = redirect(plain, "/moved", redirect(secure, "/moved", publish(secure, key)))
        with broker(home, url, ca=files.ca) as node:
            expect_accepted(node, key)


def no_redirect_leads_from_https_to_http(home: Path, starts_with_http: bool = False) -> None:
    key, files = Key(), web_certificate(home)
    with WebServer() as plain, WebServer(files) as secure:
        url = redirect(secure, "/moved", publish(plain, key))
        with broker(home, redirect(plain, "/start", url) if starts_with_http else url, ca=files.ca) as node:
            assert is_disconnected(node, key), "keys were fetched over HTTP"
            assert secure.requests, f"the HTTPS server got no request: {node.log()[-400:]}"
            assert "/keys" not in plain.requests, "the redirect was followed"


def a_private_ca_is_trusted(home: Path) -> None:
    key, files = Key(), web_certificate(home)
    with WebServer(files) as web, broker(home, publish(web, key), ca=files.ca) as node:
        expect_accepted(node, key)


def untrusted_server(home: Path, files: pki.Files, **oauth: object) -> None:
    key = Key()
    with WebServer(files) as web, broker(home, publish(web, key), **oauth) as node:
        assert is_disconnected(node, key), "keys from an untrusted server were accepted"
        assert web.connections > 0, "the broker did not connect"
        expect("the requests", web.requests, [])


def proxied(home: Path, scheme: str, variable: str, no_proxy: str | None, is_used: bool) -> None:
    key, files = Key(), web_certificate(home)
    with WebServer(files if scheme == "https" else None) as web, Proxy(web) as proxy:
        variables = {variable: proxy.url} | ({"no_proxy": no_proxy} if no_proxy is not None else {})
        with broker(home, publish(web, key), variables, **({"ca": files.ca} if scheme == "https" else {})) as node:
            expect_accepted(node, key)
            expect("the proxy is used", bool(proxy.requests), is_used)


def run(home: Path) -> list[Result]:
    # The first three wait for the broker's next fetch, so they start first.
    tests = (
        a_token_without_kid_works_after_a_rotation,
        an_empty_set_at_a_url_withdraws_the_keys,
        a_failing_url_keeps_the_keys,
        an_empty_file_withdraws_the_keys,
        null_members_are_ignored,
        redirects_are_followed,
        a_redirect_loop_ends,
        redirects_lead_from_http_to_https,
        no_redirect_leads_from_https_to_http,
        a_private_ca_is_trusted,
    )
    cases: dict[str, Case] = {title(test): partial(test, home) for test in tests}
    ours, other_host = web_certificate(home), web_certificate(home, "other.example")
    cases |= {
        "no redirect leads from http over https to http": partial(no_redirect_leads_from_https_to_http, home, True),
        "a private ca is not trusted without oauth.ca": partial(untrusted_server, home, ours),
        "a server of another ca is not trusted": partial(untrusted_server, home, ours, ca=other_host.ca),
        "a server with another name is not trusted": partial(untrusted_server, home, other_host, ca=other_host.ca),
    }
    for scheme, variable, no_proxy, is_used in (
        # The mock is on this machine, which is exempt unless no_proxy is set.
        ("http", "http_proxy", None, False),
        ("http", "http_proxy", "", True),
        ("https", "https_proxy", "", True),
        ("https", "HTTPS_PROXY", "other.example", True),
        ("http", "https_proxy", "", False),
        ("http", "http_proxy", "other.example,127.0.0.1", False),
        ("https", "https_proxy", "other.example,localhost", False),
    ):
        what = f"an {scheme} url with {variable}" + (f" and no_proxy={no_proxy}" if no_proxy is not None else "")
        cases[what] = partial(proxied, home, scheme, variable, no_proxy, is_used)
    return check_all(cases)
