"""Installs MIT Kerberos, HAProxy and kcat from the distribution, and compiles the Java program."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from harness import programs

SOURCES = Path(__file__).resolve().parent / "java"
# By their paths, because only root has /usr/sbin in its PATH.
KDC, KDB_UTIL, KADMIN = "/usr/sbin/krb5kdc", "/usr/sbin/kdb5_util", "/usr/sbin/kadmin.local"
HAPROXY = "/usr/sbin/haproxy"
PACKAGES = {"krb5-kdc": KDC, "krb5-admin-server": KADMIN, "krb5-user": "kinit", "haproxy": HAPROXY, "kcat": "kcat"}
SASL_PACKAGE = "libsasl2-modules-gssapi-mit"


def has_sasl_plugin() -> bool:
    return any(Path("/usr/lib").glob("*/sasl2/libgssapiv2.so"))


def install() -> str:
    """Returns the class path of the Java program."""
    for package, program in PACKAGES.items():
        programs.apt(package, program)
    if not has_sasl_plugin():
        # This package has no program that `apt` could find afterward.
        with suppress(FileNotFoundError):
            programs.apt(SASL_PACKAGE, SASL_PACKAGE)
        if not has_sasl_plugin():
            raise FileNotFoundError(f"the package {SASL_PACKAGE} brought no GSSAPI plugin")

    client = programs.java_client("4.4.0")
    build = programs.CACHE / f"identity-{programs.digest(SOURCES)}-{programs.digest(SOURCES.parent.parent / 'java')}"
    with programs.locked("identity"):
        if not build.exists():
            programs.loud("javac", "-proc:none", "-cp", client, "-d", f"{build}.new", *map(str, SOURCES.glob("*.java")))
            Path(f"{build}.new").rename(build)
    return f"{build}:{client}"
