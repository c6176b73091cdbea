"""Compiles the Java programs of the JMS suites."""

from __future__ import annotations

from pathlib import Path

from harness import programs

HERE = Path(__file__).resolve().parent


def java(part: str, *options: str) -> list[str]:
    """The command of a part's program. It runs the scenarios that it is given, or else lists them."""
    if part == "joram":
        path, main = f"{programs.maven_project(HERE / 'joram')}:{HERE / 'joram/resources'}", "Joram"
    else:
        path, main = programs.maven_project(HERE / "jms"), "Scenarios"
    logging = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
    return ["java", "-Xmx512m", *programs.QUICK_JVM, logging, *options, "-cp", path, main]


def install() -> None:
    java("joram")
    java("jms")
