"""Pages in Chromium call the gateway: one of an origin in `gateway.origins`, and those of other origins."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from harness.table import expect
from playwright.sync_api import Page
from rest import PATIENCE_SECONDS
from testbed import Testbed, wait_for
from visitor import chromium

PARTITIONS = 3
RECORDS_PER_STEP = 30
SUBSCRIBE = """url => {
    Object.assign(window, { records: [], starts: 0, source: new EventSource(url) });
    source.addEventListener("start", () => starts++);
    source.onmessage = event => records.push(JSON.parse(event.data));
}"""
READS = {
    "fetch": """url => fetch(`${url}/records`).then(it => it.json()).then(it => it.records[0].value, () => null)""",
    "EventSource": """url => new Promise(resolve => {
        const source = new EventSource(`${url}/events?from=earliest`);
        source.onmessage = event => { source.close(); resolve(JSON.parse(event.data).value); };
        source.onerror = () => source.readyState === EventSource.CLOSED && resolve(null);
    })""",
}
# Each ends when the browser has the response. Only the first needs a preflight request.
WRITES = {
    "JSON": """url => fetch(url, { method: "POST", body: "1", headers: { "Content-Type": "application/json" } })
        .then(() => null, () => null)""",
    "text": """url => fetch(url, { method: "POST", body: "2" }).then(() => null, () => null)""",
    "no-cors": """url => fetch(url, { method: "POST", body: "3", mode: "no-cors" }).then(() => null, () => null)""",
    "form": """url => new Promise(resolve => {
        document.body.innerHTML = '<iframe name="sink"></iframe><form method="post"><input name="a"></form>';
        document.querySelector("iframe").onload = () => resolve(null);
        Object.assign(document.querySelector("form"), { action: url, target: "sink" }).submit();
    })""",
}


@contextmanager
def tab() -> Iterator[Page]:
    with chromium() as browser:
        page = browser.new_page()
        page.set_default_timeout(PATIENCE_SECONDS * 1000)
        yield page


def call(page: Page, script: str, url: str) -> object:
    """Like `evaluate`, which has no timeout."""
    page.evaluate(f"url => {{ window.outcome = null; ({script})(url).then(it => outcome = [it]); }}", url)
    return page.wait_for_function("outcome", polling=10).json_value()[0]


def origins(testbed: Testbed) -> str:
    topic = "browser.origins"
    url = f"http://{testbed.brokers[1].gateway}/v1/topics/{topic}"
    testbed.create_topic(topic)
    testbed.produce([{"topic": topic, "value": "secret"}])
    # One differs from the listed origin only in its port, and the other only in its host.
    others = [testbed.other_origin, testbed.listed_origin.replace("127.0.0.1", "localhost")]
    with tab() as page:
        for origin in (testbed.listed_origin, *others):
            is_listed = origin == testbed.listed_origin
            page.goto(origin)
            for name, script in READS.items():
                expect(f"what {origin} reads by {name}", call(page, script, url), "secret" if is_listed else None)
            for name, script in WRITES.items():
                before = testbed.end_offset(topic)
                call(page, script, f"{url}/records")
                expect(f"records that {origin} writes as {name}", testbed.end_offset(topic) - before, int(is_listed))
    return f"{len(READS)} ways to read and {len(WRITES)} to write, from {1 + len(others)} origins"


@contextmanager
def producing(testbed: Testbed, topic: str) -> Iterator[list[object]]:
    """Produces until the block ends. Yields a growing list with the error, or None, of each finished record."""
    producer, outcomes, is_over = testbed.producer(), [], threading.Event()

    def produce() -> None:
        for number in itertools.takewhile(lambda _: not is_over.wait(0.005), itertools.count()):
            record = {"value": f"line 1\nline {number} ü", "partition": number % PARTITIONS}
            producer.produce(topic, **record, on_delivery=lambda error, _: outcomes.append(error))
            producer.poll(0)
        expect("records that were not sent", producer.flush(PATIENCE_SECONDS), 0)

    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(produce)
        try:
            yield outcomes
        finally:
            is_over.set()
        done.result()
    expect("errors of the producer", list(filter(None, outcomes)), [])


def resume(testbed: Testbed) -> str:
    """The stream starts at the end of the topic, so only `Last-Event-ID` can bring what the page missed."""
    topic, broker = "browser.resume", testbed.brokers[1]
    testbed.create_topic(topic, PARTITIONS)
    with tab() as page:

        def wait_until(condition: str) -> None:
            page.wait_for_function(f"{condition} || source.readyState === EventSource.CLOSED", polling=20)
            expect("the EventSource has given up", page.evaluate("source.readyState === EventSource.CLOSED"), False)

        page.goto(testbed.listed_origin)
        page.evaluate(SUBSCRIBE, f"http://{broker.gateway}/v1/topics/{topic}/events")
        wait_until("starts > 0")
        with producing(testbed, topic) as outcomes:
            wait_until(f"records.length >= {RECORDS_PER_STEP}")
            for stop in (broker.stop, broker.kill):
                starts = page.evaluate("starts")
                stop()
                goal = len(outcomes) + RECORDS_PER_STEP
                wait_for("records produced while the broker is down", lambda goal=goal: len(outcomes) >= goal, True)
                broker.start()
                wait_until(f"starts > {starts} && records.length >= {len(outcomes) + RECORDS_PER_STEP}")
        wait_until(f"records.length >= {len(outcomes)}")
        received, starts = page.evaluate("[records, starts]")

    stored = testbed.consume(topic, partitions=PARTITIONS)
    for partition in range(PARTITIONS):
        got = [(it["offset"], it["value"]) for it in received if it["partition"] == partition]
        wanted = [(it.offset(), it.value().decode()) for it in stored if it.partition() == partition]
        differences = [pair for pair in itertools.zip_longest(got, wanted) if pair[0] != pair[1]]
        expect(f"events that differ from partition {partition}", differences, [])
    return f"{len(received)} events over {starts} connections"
