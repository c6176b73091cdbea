"""Downloads Kafka's test jars, and compiles the classes that run them against Ottla.

This folder must not have an __init__.py: as a package, it would hide kafka-python's module `kafka`.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from harness import programs

PROJECT = Path(__file__).resolve().parent / "java"


def install() -> list[str]:
    """Installs whatever is missing, and returns the entries of the class path."""
    programs.apt("iproute2", "ip")
    programs.apt("util-linux", "unshare")

    build = programs.CACHE / f"kafka-tests-{programs.digest(PROJECT)}"
    classes, listing = build / "classes", build / "classpath"
    with programs.locked("kafka-tests"):
        if not listing.exists():
            shutil.copytree(PROJECT / "resources", classes, dirs_exist_ok=True)
            pending = build / "classpath.new"
            goal = ["dependency:build-classpath", f"-Dmdep.outputFile={pending}"]
            programs.loud("mvn", "-q", "-B", "-f", str(PROJECT / "pom.xml"), *goal)

            # Maven would compile without the libraries that Kafka declares with the scope `runtime`.
            sources = sorted(str(path) for path in PROJECT.glob("src/*.java"))
            programs.loud("javac", "-proc:none", "-cp", pending.read_text().strip(), "-d", str(classes), *sources)
            pending.rename(listing)
    return [str(classes), *listing.read_text().strip().split(":")]
