"""A real Prometheus that scrapes brokers, and promtool. Both are Debian's."""

from __future__ import annotations

import functools
import json
import re
import shutil
import subprocess
import sys
import urllib.error
import urllib.parse
import urllib.request
from datetime import datetime
from pathlib import Path
from typing import Any, Self

from . import programs
from .table import eventually

MONITORING = programs.TESTS.parent / "config" / "monitoring"
SCRAPE_SECONDS = 1
READY_SECONDS = 120.0


@functools.cache
def program(name: str) -> str:
    """`prometheus` or `promtool`. The package is only unpacked: installed, it would start a service."""
    home = programs.CACHE / "prometheus"
    with programs.locked("prometheus"):
        if not (home / "complete").exists():
            shutil.rmtree(home, ignore_errors=True)
            home.mkdir()
            download = ["apt-get", "download", "-qq", "-o", "APT::Sandbox::User=root", "prometheus"]
            if subprocess.run(download, cwd=home, stdout=sys.stderr, check=False).returncode != 0:
                programs.loud("apt-get", "update", "-qq")
                subprocess.run(download, cwd=home, stdout=sys.stderr, check=True)
            (package,) = home.glob("*.deb")
            programs.loud("dpkg", "-x", str(package), str(home))
            package.unlink()
            (home / "complete").touch()
    return str(home / "usr" / "bin" / name)


class Prometheus:
    """Runs inside a `with`. Its files and its log are in `home`."""

    def __init__(self, home: Path, port: int, jobs: dict[str, list[str]], rules: str, token: str = "none") -> None:
        """`jobs`: the admin addresses of each cluster. `rules`: the text of a file of rules."""
        self.home, self.address = home, f"127.0.0.1:{port}"
        self.targets = sum(map(len, jobs.values()))
        home.mkdir(parents=True)
        (home / "alerts.yml").write_text(rules)
        scrapes = [
            {"job_name": job, "static_configs": [{"targets": targets}], "authorization": {"credentials": token}}
            for job, targets in jobs.items()
        ]
        times = {"scrape_interval": f"{SCRAPE_SECONDS}s", "evaluation_interval": f"{SCRAPE_SECONDS}s"}
        # JSON is YAML.
        config = {"global": times, "rule_files": ["alerts.yml"], "scrape_configs": scrapes}
        (home / "prometheus.yml").write_text(json.dumps(config))

    def __enter__(self) -> Self:
        command = [program("prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=data"]
        with open(self.home / "log", "w") as log:
            self.process = subprocess.Popen(
                [*command, f"--web.listen-address={self.address}"], cwd=self.home, stdout=log, stderr=log
            )
        try:
            eventually("brokers that Prometheus has scraped", self.scraped, self.targets, READY_SECONDS)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def scraped(self) -> int:
        if self.process.poll() is not None:
            raise RuntimeError(f"Prometheus has ended:\n{(self.home / 'log').read_text()[-2000:]}")
        try:
            return len(self.query("up == 1"))
        except OSError:
            return 0

    def ask(self, path: str, **parameters: str) -> Any:
        """The data of an answer of its API."""
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=60) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as refusal:
            raise OSError(f"{parameters}: {refusal.read().decode()}") from None

    def query(self, expression: str) -> list[tuple[dict[str, str], float]]:
        """The labels and the value of each series, now."""
        return [(series["metric"], float(series["value"][1])) for series in self.ask("query", query=expression)["result"]]

    def rules(self) -> list[dict[str, Any]]:
        return [rule for group in self.ask("rules")["groups"] for rule in group["rules"]]

    def evaluated(self) -> float:
        """The time of day from which on it has gone through all rules."""
        groups = self.ask("rules")["groups"]
        return min(datetime.fromisoformat(group["lastEvaluation"]).timestamp() for group in groups)


def documented(heading: str, page: str = "docs/guides/monitoring.md") -> list[list[str]]:
    """The rows of all tables in a section of a page, including its subsections."""
    text = (programs.TESTS.parent / page).read_text()
    _, level, rest = re.split(rf"(?m)^(#+) {re.escape(heading)}$", text)
    section = re.split(rf"(?m)^#{{1,{len(level)}}} ", rest)[0]
    lines = [line for table in re.findall(r"(?m)(?:^\|.*\n)+", section) for line in table.splitlines()[2:]]
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]
