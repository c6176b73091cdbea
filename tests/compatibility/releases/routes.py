"""The statuses, content types and JSON fields of the responses to requests.txt."""

from __future__ import annotations

import re
from contextlib import closing
from http.client import HTTPConnection
from string import Template

from json_fields import printed_fields
from sandbox import Sandbox
from steps import Facts, read_steps

VARIABLE = re.compile(r'"(receipt|guid|token)"(?::| value=)"([^"]+)"')
"""The values that later requests send back."""
UNCONFIRMED = 428
FINGERPRINT = re.compile(r'name="fingerprint" value="(\w+)"')


def send(address: str, method: str, path: str, body: str) -> tuple[int, str, str]:
    """Returns the status, the content type and the body. The body of an event stream is its first event's data."""
    content_type = "application/json" if body.startswith("{") else "application/x-www-form-urlencoded"
    with closing(HTTPConnection(address, timeout=60)) as connection:
        connection.request(method, path, body, {"Content-Type": content_type} if body else {})
        response = connection.getresponse()
        content_type = response.headers.get_content_type()
        if content_type == "text/event-stream":
            data = next(line.removeprefix(b"data:") for line in response if line.startswith(b"data:"))
        else:
            data = response.read()
        return response.status, content_type, data.decode()


def observe(sandbox: Sandbox, problems: list[str]) -> Facts:
    facts, variables = {}, {}
    for name, first, line in read_steps("requests.txt"):
        if first == "ottla":
            sandbox.output(line)
            continue
        if line.startswith("admin POST"):
            line += "&token=$token"
        port, method, path, *body = Template(line).safe_substitute(variables).split(" ", 3)
        address, form = getattr(sandbox.broker, port), "".join(body)
        status, content_type, text = send(address, method, path, form)
        if status == UNCONFIRMED:
            form += f"&fingerprint={FINGERPRINT.findall(text)[0]}"
            status, content_type, text = send(address, method, path, form)
        if status != int(first):
            problems.append(f"{name}: responds with {status}: {text.rpartition('<main')[2][:300]}")
        variables.update(VARIABLE.findall(text))
        # The API's description may be reorganized.
        facts[name] = {content_type} | (set() if path.endswith("openapi.json") else printed_fields(text))
    return facts
