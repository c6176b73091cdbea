"""The steps that write, find and follow records."""

from __future__ import annotations

import json
import re
import time
from datetime import UTC, datetime
from pathlib import Path

from dev_cluster import PATIENCE, Dev, flush
from harness.table import eventually, expect
from playwright.sync_api import expect as see
from visitor import MARKUP, Visitor

ORDERS, PARTITIONS = 120, 3
FIRST_ORDER_SECONDS = int(time.time()) - 3600
PAGE = 50
FLOOD = 20_000
ITEMS = ("tea", "coffee", "Rye Bread", "olives", "honey")


def order(number: int) -> str:
    return json.dumps({"order": number, "item": ITEMS[number % len(ITEMS)], "amount": 1 + number * 7 % 4})


def write_orders(dev: Dev) -> None:
    """One a second, to the partitions in turn."""
    producer = dev.producer(compression_type="zstd")
    for number in range(ORDERS):
        at = (FIRST_ORDER_SECONDS + number) * 1000
        producer.produce("orders", order(number), f"customer-{number % 20}", number % PARTITIONS, timestamp=at)
    flush(producer)


def produce_by_form(visitor: Visitor, fields: dict[str, str]) -> tuple[int, int]:
    """Partition and offset, as the next page tells them."""
    visitor.follow("Produce")
    visitor.press("Produce", fields)
    partition, offset = re.findall(r"\d+", visitor.notice())
    return int(partition), int(offset)


def the_form_writes_the_right_bytes(visitor: Visitor, dev: Dev) -> None:
    text, exact = " Grüße 🦦\n\tline two\n", '{"z": 12345678901234567890123, "a": 1.10}'
    headers = [("trace", b"a=b"), ("empty", b""), ("trace", b"2")]
    cases = [
        ({"Key": "clé", "Value": text}, "clé".encode(), text.encode(), None),
        (
            {"Value format": "json", "Value": exact, "Headers": "trace=a=b\nempty=\ntrace=2"},
            None,
            exact.encode(),
            headers,
        ),
        ({"Key": "gone", "Value format": "null"}, b"gone", None, None),
        ({"Key": "nothing"}, b"nothing", b"", None),
        ({"Value format": "hex", "Value": "00 ff\n0D0a", "Partition": "3"}, None, b"\0\xff\r\n", None),
    ]
    visitor.follow("Topics", "greetings")
    for fields, *wanted in cases:
        partition, offset = produce_by_form(visitor, fields)
        record = dev.record("greetings", partition, offset)
        expect(f"the record of {fields}", [record.key(), record.value(), record.headers()], wanted)
    expect("the chosen partition", partition, 3)
    shown = [row[4].split() for row in visitor.rows("Messages")]
    expect("the latest values", shown[:4], [["int32", str(0x00FF0D0A)], ["empty"], ["null"], exact.split()])
    visitor.inspect("messages")
    with visitor.page.expect_navigation():
        visitor.row("Messages", "00 ff").get_by_role("link").first.click()
    with visitor.page.expect_download() as download:
        visitor.main.get_by_role("link", name="Download the value").click()
    expect("the file", Path(download.value.path()).read_bytes(), b"\0\xff\r\n")
    visitor.follow("Produce")
    visitor.refused("Produce", "invalid JSON.*line 1", {"Value format": "json", "Value": "{oops"})
    see(visitor.main.locator("textarea").first).to_have_value("{oops")
    visitor.refused("Produce", "not a hex digit", {"Value format": "hex"})
    visitor.refused("Produce", "line 2 is not name=value", {"Value format": "text", "Headers": "a=b\nc"})
    visitor.refused("Produce", "partition", {"Headers": "", "Partition": "4"})
    visitor.inspect("produce")


def stored_markup_stays_text(visitor: Visitor, dev: Dev) -> None:
    producer, stored = dev.producer(), json.dumps({"a": [MARKUP, "y" * 300]})
    producer.produce("greetings", stored, MARKUP, headers=[(MARKUP, MARKUP)])
    flush(producer)
    visitor.follow("Messages")
    visitor.press("Show", {"Key is": MARKUP, "Contains": MARKUP})
    ((*_, key, value, header, _),) = visitor.rows("Messages")
    expect("key, value and header", (key, json.dumps(MARKUP) in value, header.count(MARKUP)), (MARKUP, True, 2))
    visitor.inspect("markup")
    with visitor.page.expect_navigation():
        visitor.table("Messages").get_by_role("link").first.click()
    expect("the whole value", visitor.main.locator(".tree").text_content(), stored)
    visitor.inspect("message")
    visitor.follow("hex")
    expect("the key in hex", bytes.fromhex(visitor.main.locator(".hex").last.inner_text()), MARKUP.encode())


def records_are_found_and_paged(visitor: Visitor, _: Dev) -> None:
    def shown() -> list[int]:
        return [json.loads(row[4])["order"] for row in visitor.rows("Messages")]

    def found(fields: dict[str, str], onwards: str = "Next") -> list[int]:
        """The numbers of the orders on all pages."""
        visitor.follow("Messages")
        visitor.press("Show", fields)
        numbers = []
        while True:
            numbers += shown()
            if not visitor.main.get_by_role("link", name=onwards).count():
                return numbers
            visitor.follow(onwards)

    every = list(range(ORDERS))
    at = datetime.fromtimestamp(FIRST_ORDER_SECONDS + 100, UTC).strftime("%Y-%m-%d %H:%M:%S")
    visitor.follow("Topics", "orders")
    expect("from the latest back", found({}, "Older"), every[::-1])
    visitor.follow("Newer")
    expect("one page back from the oldest", shown(), every[::-1][PAGE : 2 * PAGE])
    expect("from the start on", found({"From": "start"}), every)
    expect("from an offset", found({"Partition": "1", "From": "35"}), every[35 * PARTITIONS + 1 :: PARTITIONS])
    expect("from a time", found({"From": at}), every[100:])
    expect("the time shown", visitor.rows("Messages")[0][2], at + ".000")
    visitor.follow("Previous")
    expect("the page before that time", shown(), every[100 - PAGE : 100])
    expect("by key", found({"Key is": "customer-1"}), every[1::20])
    expect("by text", found({"Contains": "rye b"}), every[2::5])
    expect("by a text that is nowhere", found({"Contains": ".*"}), [])
    expect("by a field", found({"Filter by field": "item=Rye Bread"}), every[2::5])
    expect("by fields, on several pages", found({"Filter by field": "order>=9 and order<100"}), every[9:100])
    expect("by a field and the key", found({"Filter by field": "order>99", "Key is": "customer-1"}), [101])
    expect("by a misspelled field", found({"Filter by field": "itme=tea"}), [])
    visitor.sees("None of the scanned records has the field itme")
    visitor.press("Show", {"Filter by field": "order 7"})
    see(visitor.main.get_by_role("alert")).to_contain_text("Invalid filter: expected =")
    see(visitor.main.get_by_label("Filter by field")).to_have_value("order 7")
    visitor.press("Show", {"Filter by field": "", "From": "yesterday"})
    visitor.sees('"yesterday" is not one of')
    visitor.press("Show", {"From": "-1", "Contains": ""})
    expect("the last of each partition", shown(), every[-PARTITIONS:])


def a_topic_is_followed_also_in_a_flood(visitor: Visitor, dev: Dev) -> None:
    def accounted_for() -> int:
        """Records that are shown, and those that the page says it has left out."""
        left_out = r"Too fast to follow: ([\d,]+)"
        rows = [re.match(left_out, row[0]) for row in visitor.rows("Messages")]
        return sum(int(row[1].replace(",", "")) if row else 1 for row in rows)

    visitor.open("/messages", topic="greetings")
    visitor.press("Follow live")
    loads, producer = visitor.loads, dev.producer(linger_ms=100)
    dev.ottla("produce", "greetings", typed="hello again\n")
    visitor.sees("hello again")
    for number in range(5):
        value = json.dumps({"from": ("Ann", "Bo", "Cleo")[number % 3], "text": f"{ITEMS[number]} is ready"})
        producer.produce("greetings", value, f"table-{number}", headers={"app": "kitchen"})
    flush(producer)
    eventually("records on the page", accounted_for, 6, PATIENCE)
    before_flood = visitor.page.locator("#tail").get_attribute("data-next") or ""
    for number in range(FLOOD):
        producer.produce("greetings", f"flood {number}", partition=number % 4)
    flush(producer)
    eventually("records shown or said to be left out", accounted_for, FLOOD + 6, PATIENCE)
    visitor.sees("Too fast to follow")
    whole_flood = visitor.page.request.get(visitor.origin + before_flood).text()
    expect("records in one update", whole_flood.count('href="/message?'), PAGE)
    dev.ottla("produce", "greetings", typed=MARKUP + " after the flood\n")
    see(visitor.table("Messages").locator("tbody tr").first).to_contain_text(MARKUP + " after the flood")
    expect("elements made of stored text", visitor.page.locator("#planted").count(), 0)
    expect("pages loaded meanwhile", visitor.loads - loads, 0)
    visitor.draw("tail")


def an_expanded_row_stays_in_place_while_following(visitor: Visitor, dev: Dev) -> None:
    def write(*values: object) -> None:
        for value in values:
            producer.produce("greetings", json.dumps(value), partition=0)
        flush(producer)

    producer, rows = dev.producer(), visitor.table("Messages").locator("tbody tr")
    visitor.open("/messages", topic="greetings")
    visitor.press("Follow live", {"Filter by field": "n>=0"})
    write({"n": -1}, {"n": 0, "note": "keep me"})
    see(rows).to_have_count(1)
    rows.locator(".expand > summary").click()
    kept = visitor.row("Messages", "keep me").locator(".record")

    # Fill the list to its limit with empty rows, which is faster than receiving 50 rows per second.
    rows.evaluate("row => row.before(...Array.from({ length: 500 }, () => document.createElement('tr')))")
    kept.scroll_into_view_if_needed()
    top = kept.bounding_box()["y"]
    write(*({"n": it} for it in range(1, PAGE + 1)))
    see(rows.first).to_contain_text(f'"n": {PAGE}')
    see(rows).to_have_count(501)
    expect("the expanded row stays in place", abs(kept.bounding_box()["y"] - top) < 3, True)
    visitor.follow("Stop following")
    expect("the first match", json.loads(visitor.rows("Messages")[0][4])["n"], 0)
