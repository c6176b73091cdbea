"""Visits every page of the console as a tenant's admin."""

from __future__ import annotations

import html
import re
from urllib.parse import parse_qsl, urlencode, urlsplit

from harness.brokers import ROOT
from harness.table import expect

from .users import Response, User, expect_in, expect_no, wait

QUERY = {"topic": "orders", "group": "billing", "partition": "0", "offset": "0", "broker": "1", "to": "start"}
QUERY |= {"subject": "items-value", "old": "1", "new": "1"}
NAMING = ("topic", "group", "subject", "broker")
"""Links that differ only in other fields lead to the same page."""


class Visitor:
    def __init__(self, user: User) -> None:
        self.user, self.cookie = user, ""
        response = self.post("/sign-in", "/sign-in", user=user.login.user, password=user.login.password)
        expect("the status of signing in", response.status, 303)
        self.cookie = response.headers["Set-Cookie"].split(";")[0]

    def get(self, url: str) -> Response:
        # A table's location has the tenant's own prefix.
        return self.user.http(
            "admin", f"GET {url}", None, url.startswith("/tables"), Authorization="", Cookie=self.cookie
        )

    def post(self, page: str, action: str, **fields: str) -> Response:
        token = re.findall(r'name="token" value="([^"]+)"', self.get(page).text)[0]
        headers = {"Authorization": "", "Cookie": self.cookie, "Content_Type": "application/x-www-form-urlencoded"}
        return self.user.http("admin", f"POST {action}", urlencode(fields | {"token": token}), **headers)


def routes() -> list[str]:
    table = (ROOT / "src/services/console/routes.rs").read_text().split("static PAGES")[1].split("];")[0]
    return re.findall(r'route!\(\s*"([^"]+)"', table)


def identity(url: str) -> tuple:
    parts = urlsplit(url)
    return parts.path, *sorted(it for it in parse_qsl(parts.query) if it[0] in NAMING)


def crawl(admin: User) -> None:
    visitor, seen, errors = Visitor(admin), set(), {}
    left = [f"{path}?{urlencode(QUERY)}" for path in routes()]
    while left:
        url = left.pop()
        if identity(url) not in seen:
            seen.add(identity(url))
            response = visitor.get(url)
            if response.status >= 500:
                errors[url] = re.sub(r"<[^>]+>", " ", response.text.split("<main")[-1])[:300]
            left += map(html.unescape, re.findall(r'<a [^>]*href="(/[^/"#][^"#]*)', response.text))
    assert not errors, f"pages that fail: {errors}"

    for path in ("/topics", "/groups", "/schemas", "/users", "/acls", "/messages?topic=orders"):
        expect_in(visitor.get(path).text, admin.mark)
    expect_no("without a leader", "the list of healthy topics and views", visitor.get("/topics").text)
    expect("the status of the overview", visitor.get("/").status, 200)
    record = {"topic": admin.mark, "partition": "0", "value": "from the console"}
    # The topic's subject does not describe the record, so the console asks first.
    (fingerprint,) = re.findall(r'name="fingerprint" value="([^"]+)"', visitor.post("/topics", "/produce", **record).text)
    visitor.post("/topics", "/produce", fingerprint=fingerprint, **record)
    wait("the records", lambda: admin.read(admin.mark), [admin.mark, "from the console"])
