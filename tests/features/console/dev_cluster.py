"""`ottla dev` as a person has it in a terminal: all that is known of the cluster is what the command prints."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Self

from confluent_kafka import Consumer, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from harness.brokers import READY_SECONDS, STOP_SECONDS, ottla_binary
from harness.login import Login

PATIENCE = 60.0
"""Seconds after which what should have happened counts as never happening."""


class Dev:
    """Three brokers, and clients for them."""

    def __init__(self, port: int, *flags: str) -> None:
        self.command = ["ottla", "dev", "--logs", "--port", str(port), *flags]
        self.cleanup = contextlib.ExitStack()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as self.cleanup:
            self.home = Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="ottla-console-")))
            (self.home / "ottla").symlink_to(ottla_binary().resolve())
            self.environment = {**os.environ, "PATH": f"{self.home}:{os.environ['PATH']}", "TMPDIR": str(self.home)}
            self.spawn([*self.command, "--data-dir", str(self.home / "data")])
            self.read_welcome(self.wait_said(r"(?s)ready after.*Ctrl-C stops everything", READY_SECONDS)[0])
            self.cleanup = self.cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def read_welcome(self, text: str) -> None:
        brokers = re.findall(r"broker-(\d+)  pid (\d+)  kafka (\S+) .* (http://\S+)/metrics", text)
        self.pids = {int(number): int(pid) for number, pid, _, _ in brokers}
        self.addresses = {int(number): kafka for number, _, kafka, _ in brokers}
        self.consoles = {int(number): admin for number, _, _, admin in brokers}
        self.bootstrap = ",".join(self.addresses.values())
        self.console = re.findall(r"console: (http://\S+)/", text)[0]
        self.environment |= dict(re.findall(r"export (\w+)=(\S+)", text))
        closed = re.search(r"(?s)password in (\S+)\).*CA certificate in (\S+)\.\n", text)
        self.login = Login(Path(closed[2]), "admin", Path(closed[1])) if closed else None

    def spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        with open(self.home / "said", "a") as said:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=said, stderr=said, env=self.environment
            )
        self.cleanup.callback(end, process)
        return process

    def said(self) -> str:
        return (self.home / "said").read_text(errors="replace")

    def wait_said(self, pattern: str, seconds: float = PATIENCE) -> re.Match[str]:
        deadline = time.monotonic() + seconds
        while not (found := re.search(pattern, self.said())):
            if time.monotonic() > deadline:
                raise TimeoutError(f"`ottla dev` has not said {pattern!r}:\n{self.said()[-3000:]}")
            time.sleep(0.05)
        return found

    def signal(self, broker: int, which: signal.Signals) -> None:
        os.kill(self.pids[broker], which)

    def start_again(self, broker: int) -> None:
        """Run the command that `ottla dev` prints when a broker has ended."""
        command = self.wait_said(rf"to restart broker-{broker}, run:\n  (.*)\n")[1]
        self.pids[broker] = int(re.findall(r"pid (\d+)", self.ottla(*command.split()[1:]))[0])

    def ottla(self, *arguments: str, typed: str = "") -> str:
        done = subprocess.run(
            ["ottla", *arguments], input=typed, capture_output=True, text=True, env=self.environment, timeout=PATIENCE, check=False
        )
        if done.returncode != 0:
            raise RuntimeError(f"ottla {' '.join(arguments)}: {done.stderr[-2000:]}")
        return done.stdout

    def settings(self, **more: object) -> dict[str, object]:
        """For librdkafka. In names, _ stands for the dot."""
        own = {"bootstrap.servers": self.bootstrap, "log_level": 0, **(self.login.librdkafka() if self.login else {})}
        return own | {name.replace("_", "."): value for name, value in more.items()}

    def admin(self) -> AdminClient:
        return AdminClient(self.settings())

    def producer(self, **more: object) -> Producer:
        return Producer(self.settings(enable_idempotence=True, **more))

    @contextlib.contextmanager
    def consumer(self, group: str, **more: object) -> Iterator[Consumer]:
        settings = self.settings(group_id=group, enable_auto_commit=False, auto_offset_reset="earliest", **more)
        with contextlib.closing(Consumer(settings | {"fetch.wait.max.ms": 50})) as consumer:
            yield consumer

    def record(self, topic: str, partition: int, offset: int) -> Message:
        with self.consumer("unused") as consumer:
            consumer.assign([TopicPartition(topic, partition, offset)])
            return next_record(consumer)


def next_record(consumer: Consumer) -> Message:
    record = consumer.poll(PATIENCE)
    if record is None or record.error():
        raise AssertionError(f"no record has come: {record.error() if record is not None else 'no error'}")
    return record


def flush(producer: Producer) -> None:
    if left := producer.flush(PATIENCE):
        raise TimeoutError(f"{left} records are not written")


def end(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(STOP_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
