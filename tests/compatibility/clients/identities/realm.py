"""A Kerberos realm with MIT's KDC on loopback. It uses neither DNS nor the system's Kerberos files."""

from __future__ import annotations

import os
import re
import secrets
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_client import WAIT_SECONDS
from harness.brokers import free_port
from harness.table import eventually

from .installation import KADMIN, KDB_UTIL, KDC

REALM = "OTTLA.TEST"
AES_256, AES_128, AES_SHA_2 = "aes256-cts-hmac-sha1-96", "aes128-cts-hmac-sha1-96", "aes256-cts-hmac-sha384-192"
CONFIG = """
[libdefaults]
default_realm = {realm}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
udp_preference_limit = 1

[realms]
{realm} = {{
  kdc = 127.0.0.1:{port}
  kdc_listen = 127.0.0.1:{port}
  kdc_tcp_listen = 127.0.0.1:{port}
  database_name = {home}/principals
  key_stash_file = {home}/stash
}}

[logging]
default = FILE:{home}/log
"""


class Realm:
    def __init__(self, home: Path) -> None:
        home.mkdir()
        self.home, self.config, self.port = home, home / "krb5.conf", free_port()
        self.config.write_text(CONFIG.format(realm=REALM, port=self.port, home=home))
        self.principals: set[str] = set()

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def administer(self, *command: str) -> None:
        subprocess.run([KADMIN, *command], check=True, stdout=subprocess.DEVNULL)

    def export(self, principal: str, keytab: Path, *types: str) -> Path:
        """Gives a principal new keys of these types, and adds them to a keytab. Tickets use the first type."""
        if principal not in self.principals:
            self.administer("addprinc", "-nokey", principal)
            self.principals.add(principal)
        self.administer("ktadd", "-k", str(keytab), "-e", ",".join(f"{it}:normal" for it in types), principal)
        return keytab

    def set_session_key_type(self, service: str, kind: str) -> None:
        self.administer("setstr", service, "session_enctypes", kind)

    def clear(self) -> None:
        while self.principals:
            self.administer("delprinc", self.principals.pop())

    def last_ticket(self, service: str) -> tuple[str, str]:
        """The encryption types of the last ticket for a service, and of its session key."""
        issued = rf"tkt=([\w-]+)\(\d+\), ses=([\w-]+)\(\d+\).* for {re.escape(service)}@"
        return re.findall(issued, (self.home / "log").read_text())[-1]


@contextmanager
def running_realm(home: Path) -> Iterator[Realm]:
    """Also points the environment at the realm, for the programs that start later."""
    realm = Realm(home)
    config = str(realm.config)
    os.environ.update(KRB5_CONFIG=config, KRB5_KDC_PROFILE=config, KRB5CCNAME=f"FILE:{home}/tickets")
    subprocess.run([KDB_UTIL, "create", "-s", "-P", secrets.token_hex(16)], check=True, stdout=subprocess.DEVNULL)
    with subprocess.Popen([KDC, "-n"], stdin=subprocess.DEVNULL) as kdc:
        try:
            eventually("the KDC listens", realm.is_listening, True, WAIT_SECONDS)
            yield realm
        finally:
            kdc.kill()
