"""Starts Apache Artemis, the reference for Ottla's AMQP port: on loopback, without authentication, its journal synced.

An address is created when it is first used, as a queue or a topic according to the link's capabilities.
"""

from __future__ import annotations

import select
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Literal

from . import programs
from .brokers import READY_SECONDS, STOP_SECONDS, Broker, BrokerFailed, free_port


def install() -> str:
    """The class path of the server."""
    return programs.maven_project(Path(__file__).resolve().parent / "artemis-server")


class Artemis(Broker):
    """One embedded Artemis. `port` and `bootstrap` are those of its AMQP acceptor."""

    def __init__(
        self,
        data_dir: Path,
        jvm: tuple[str, ...] = ("-Xmx1g",),
        journal: Literal["NIO", "MAPPED", "ASYNCIO"] = "NIO",
        buffer_timeout_ns: int | None = None,
    ) -> None:
        """`buffer_timeout_ns` is how long the journal collects writes for one sync.

        Its default is 3.3 ms with NIO, while `artemis create` sets it to the disk's measured sync time.
        """
        self.port = free_port()
        self.jvm = jvm
        self.arguments = [str(data_dir), str(self.port), journal]
        self.arguments += [] if buffer_timeout_ns is None else [str(buffer_timeout_ns)]
        self.home = tempfile.TemporaryDirectory(prefix="ottla-artemis-")
        self.log_file = Path(self.home.name) / "log"
        self.process: subprocess.Popen[str] | None = None

    @property
    def pid(self) -> int:
        return self.process.pid if self.process else 0

    def start(self) -> float:
        logging = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        command = ["java", *self.jvm, logging, "-cp", install(), "ArtemisServer", *self.arguments]
        began = time.monotonic()
        with open(self.log_file, "a") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        output = self.process.stdout
        assert output is not None
        if not select.select([output], [], [], READY_SECONDS)[0] or not output.readline().startswith("ready"):
            self.kill()
            raise BrokerFailed(f"Artemis is not ready; the end of its log:\n{self.log()[-3000:]}")
        return (time.monotonic() - began) * 1000

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def stop(self) -> None:
        if self.process:
            # The server stops when its standard input ends.
            self.process.communicate(timeout=STOP_SECONDS)
            if code := self.process.returncode:
                raise BrokerFailed(f"a graceful stop ended with exit code {code}:\n{self.log()[-3000:]}")

    def remove(self) -> None:
        self.kill()
        self.home.cleanup()

    def log(self) -> str:
        return self.log_file.read_text(errors="replace") if self.log_file.exists() else ""
