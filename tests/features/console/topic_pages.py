"""The steps on a topic's pages: its header, expanded records, the filter on decoded fields, and configs."""

from __future__ import annotations

import json
import re
import struct

from confluent_kafka.admin import ConfigResource
from dev_cluster import PATIENCE, Dev, flush
from harness.table import eventually, expect
from harness.wire import Wire
from playwright.sync_api import Locator
from playwright.sync_api import expect as see
from registry_client import avro_record, avro_string, framed, register
from visitor import MARKUP, Visitor

TOPIC = "parcels"
EXACT = '{"z": 12345678901234567890123,\r\n "to": {"city": "Köln  Süd", "zip": 1.10}, "z": [true, null]} '
"""A parser would change the numbers, the duplicate key, the order of the keys and the whitespace."""
LARGE = json.dumps({"lines": [f"line {it}" for it in range(400)], "last": "the end"})
HIDE_CLIPBOARD = "window.clipboard = navigator.clipboard; delete Navigator.prototype.clipboard"
"""Browsers have no `navigator.clipboard` on a plain HTTP page from another machine."""


def write(dev: Dev, key: str, value: str | bytes | None, **more: object) -> None:
    producer = dev.producer()
    producer.produce(TOPIC, value, key, **more)
    flush(producer)


def expand(visitor: Visitor, key: str) -> Locator:
    """Shows only the record with this key, expands it, and returns its details."""
    visitor.open("/messages", topic=TOPIC, key=key)
    see(visitor.main.locator(".record")).to_be_hidden()
    visitor.main.locator(".expand > summary").click()
    see(visitor.main.locator(".record")).to_be_visible()
    return visitor.main.locator(".record")


def copied(visitor: Visitor, button: str) -> str:
    visitor.context.grant_permissions(["clipboard-read", "clipboard-write"])
    control = visitor.main.get_by_role("button", name=button)
    control.click()
    see(control).to_have_text("Copied")
    return visitor.page.evaluate("(window.clipboard ?? navigator.clipboard).readText()")


def stat(visitor: Visitor, label: str) -> Locator:
    return visitor.main.locator("#activity .stat", has=visitor.page.get_by_text(label, exact=True))


def a_topic_opens_on_its_messages_below_its_activity(visitor: Visitor, dev: Dev) -> None:
    dev.ottla("topic", "create", TOPIC, "--partitions", "1", "--config", "retention.ms=7200000")
    write(dev, "exact", EXACT, headers=[("trace", b"abc"), ("attempt", struct.pack(">i", 3))])
    visitor.follow("Topics", TOPIC)
    tabs = visitor.main.get_by_role("navigation", name="This topic")
    see(tabs.locator("[aria-current]")).to_have_text("Messages")
    expect("the keys", [row[3] for row in visitor.rows("Messages")], ["exact"])
    see(stat(visitor, "Cleanup policy")).to_contain_text(re.compile("delete.*after 2 hours"))
    see(stat(visitor, "Size").locator("strong")).to_have_text(re.compile(r"[1-9][\d.]* k?B"))

    loads = visitor.loads
    write(dev, "large", LARGE)
    see(stat(visitor, "Messages").locator("strong")).to_have_text("2")
    see(visitor.main.locator("#activity .chart [role=img]")).to_be_visible()
    expect("pages loaded meanwhile", visitor.loads - loads, 0)

    with visitor.page.expect_navigation():
        tabs.get_by_role("link", name="Partitions").click()
    expect("the start and end offsets", [row[4:6] for row in visitor.rows("Partitions")], [["0", "2"]])
    visitor.inspect("topic-partitions")


def a_record_expands_folds_and_is_copied_exactly(visitor: Visitor, _: Dev) -> None:
    record = expand(visitor, "exact")
    tree = record.locator(".tree").first
    expect("the numbers", tree.locator(".jn").all_inner_texts(), ["12345678901234567890123", "1.10"])
    expect("the keys", tree.locator(".jk").all_inner_texts(), ['"z":', '"to":', '"city":', '"zip":', '"z":'])
    colors = tree.locator("span").evaluate_all("all => all.map(it => getComputedStyle(it).color)")
    expect("the colors of keys, strings, numbers and literals", len(set(colors)), 4)
    see(record.locator("dl")).to_contain_text(re.compile("trace.*abc.*attempt.*int32 3"))
    visitor.inspect("expanded")

    tree.locator("summary", has_text='"to"').click()
    see(tree.get_by_text("Köln")).to_be_hidden()
    expect("the copy of a folded value", copied(visitor, "Copy value"), EXACT)
    expect("the copy of the key", copied(visitor, "Copy key"), "exact")
    visitor.main.locator("td.timestamp").click()
    see(record).to_be_hidden()

    with visitor.another() as remote:
        remote.context.add_init_script(HIDE_CLIPBOARD)
        expand(remote, "exact")
        expect("the clipboard API", remote.page.evaluate("navigator.clipboard"), None)
        expect("the copy without that API", copied(remote, "Copy value"), EXACT)

    # The list has only the start of this value.
    see(expand(visitor, "large").get_by_text("the end")).to_be_visible()
    expect("the copy of a large value", copied(visitor, "Copy value"), LARGE)


def binary_values_have_a_text_column_and_integer_readings(visitor: Visitor, dev: Dev) -> None:
    write(dev, "long", struct.pack(">q", -2))
    write(dev, "blob", b"\x89PNG<b>\0" * 5)
    readings = expand(visitor, "long").get_by_role("listitem").all_inner_texts()
    expect("the readings", readings[:2], ["int64 -2", f"uint64 {2**64 - 2}"])
    expect("the preview", visitor.rows("Messages")[0][4], "int64 -2")

    dump = expand(visitor, "blob").locator(".dump")
    see(dump.locator(".ascii")).to_have_text(".PNG<b>." * 5)
    expect("the copy", bytes.fromhex(copied(visitor, "Copy value")), b"\x89PNG<b>\0" * 5)
    lines = """dump => [...dump.children].filter(it => it.checkVisibility()).map(it => {
        const range = new Range();
        range.selectNodeContents(it);
        return new Set([...range.getClientRects()].map(line => line.top)).size;
    })"""
    size = visitor.page.viewport_size
    for width, wanted in ((390, 5), (size["width"], 3)):
        visitor.page.set_viewport_size(size | {"width": width})
        expect(f"the lines of each column at {width} px", dump.evaluate(lines), [wanted] * 3)
    visitor.inspect("binary")


def hostile_records_stay_text_and_fit_the_page(visitor: Visitor, dev: Dev) -> None:
    values = {
        "tags": json.dumps({MARKUP: ["</summary></details></td></table>", MARKUP]}),
        "cut": json.dumps(["x" * 2030 + MARKUP]),
        "deep": "[" * 30_000 + "]" * 30_000,
        "wide": "W" * 5000,
        "lines": "\r\n\n\t" + MARKUP + "\u202e\r",
    }
    for key, value in values.items():
        write(dev, key, value, headers=[("h" * 300, b"\xff" + MARKUP.encode())])
        expand(visitor, key)
        expect(f"the copy of {key}", copied(visitor, "Copy value") == value, True)
    write(dev, "k" * 3000, None)
    visitor.open("/messages", topic=TOPIC, **{"from": f"-{len(values) + 1}"})
    expect("the rows", len(visitor.rows("Messages")), len(values) + 1)
    visitor.inspect("hostile")
    visitor.press("Show", {"Filter by field": f"'{MARKUP[3:]}'=1"})
    visitor.sees(f"None of the scanned records has the field '{MARKUP[3:]}'")
    visitor.inspect("hostile-filter")


def decoded_records_are_filtered_by_field(visitor: Visitor, dev: Dev) -> None:
    proto = 'syntax = "proto3"; message Parcel { string city = 1; int64 grams = 2; }'
    with Wire(dev.bootstrap) as wire:
        avro = register(wire, f"{TOPIC}-avro", avro_record("city"))
        protobuf = register(wire, f"{TOPIC}-protobuf", proto, "PROTOBUF")
    write(dev, "avro", framed(avro, avro_string("Oslo")))
    write(dev, "light", framed(protobuf, b"\0\x0a\x04Oslo\x10\x09"))
    write(dev, "heavy", framed(protobuf, b"\0\x0a\x04Rome\x10\x64"))
    visitor.open("/messages", topic=TOPIC)
    for text, keys in (("city=Oslo", ["avro", "light"]), ("grams>10", ["heavy"]), ("@header.trace=abc", ["exact"])):
        visitor.press("Show", {"Filter by field": text})
        expect(f"the keys for {text}", [row[3] for row in visitor.rows("Messages")], keys)
    see(expand(visitor, "heavy").get_by_role("link", name=f"schema {protobuf}")).to_be_visible()


def config_row(visitor: Visitor, name: str) -> Locator:
    return visitor.table("Configs").locator("tr", has=visitor.page.get_by_title(f"Edit {name}", exact=True))


def edit(visitor: Visitor, name: str) -> Locator:
    row = config_row(visitor, name)
    row.locator("summary").click()
    return row


def configs_are_edited_in_their_rows(visitor: Visitor, dev: Dev) -> None:
    def shown(name: str) -> list[str]:
        return next([cell.splitlines()[0] for cell in row[1:3]] for row in visitor.rows("Configs") if row[0] == name)

    def stored(name: str) -> str:
        admin, resource = dev.admin(), ConfigResource("topic", TOPIC)
        return admin.describe_configs([resource])[resource].result(PATIENCE)[name].value

    visitor.follow("Topics", TOPIC, "Configs")
    rows = visitor.rows("Configs")
    expect("the first config", (rows[0][0], shown("retention.ms")), ("retention.ms", ["2h", "this topic"]))
    expect("configs without a description", [row[0] for row in rows if not row[3]], [])
    is_ignored = ["Accepted but ignored" in row[3] for row in rows]
    expect("those without effect are last", (is_ignored[-1], is_ignored), (True, sorted(is_ignored)))

    row = edit(visitor, "segment.bytes")
    field = row.get_by_label("New value")
    see(field).to_be_focused()
    see(field).to_have_value("1GiB")
    for typed, why in (("big", "expected a size"), ("12", "at least")):
        visitor.refused("Save", why, {"New value": typed}, row)
        see(field).to_have_value(typed)
    field.press("Escape")
    see(field).to_be_hidden()

    for name, typed, value in (("segment.bytes", "64MiB", str(64 << 20)), ("compression.type", "zstd", "zstd")):
        visitor.press("Save", {"New value": typed}, edit(visitor, name))
        expect("the notice", visitor.notice(), f"{name} is now {typed}.")
        expect("the value and its source", shown(name), [typed, "this topic"])
        eventually("the stored value", lambda name=name: stored(name), value, PATIENCE)
    visitor.press("Reset to default", within=edit(visitor, "retention.ms"))
    expect("the value and its source", shown("retention.ms"), ["7d", "the default"])
    eventually("the stored value", lambda: stored("retention.ms"), "604800000", PATIENCE)

    visitor.press("Find", {"Name contains": "SEGMENT.b"})
    expect("the configs found", [row[0] for row in visitor.rows("Configs")], ["segment.bytes"])
    visitor.inspect("configs")
    visitor.follow("Overview", "Broker 2")
    see(visitor.row("Configs", "broker.id").first).to_contain_text("2")
    visitor.inspect("broker")


def a_topics_pages_work_without_scripts(visitor: Visitor, dev: Dev) -> None:
    with visitor.another(scripts=False) as plain:
        record = expand(plain, "large")
        see(record).to_contain_text("Showing the first 2,048 of")
        see(record.get_by_role("button")).to_have_count(0)

        plain.follow("Configs")
        plain.press("Save", {"New value": MARKUP}, edit(plain, "retention.ms"))
        row = config_row(plain, "retention.ms")
        see(row.get_by_role("alert")).to_be_visible()
        see(row.get_by_label("New value")).to_have_value(MARKUP)
        confirmation = plain.ask("Save", {"New value": "36h"}, row)
        see(confirmation).to_contain_text(f"shorten the retention of topic {TOPIC} from 7d to 36h")
        plain.press("Change the config")
        expect("the notice", plain.notice(), "retention.ms is now 36h.")

        plain.press("Add", within=plain.ask("Add", {"Total partitions": "2"}, plain.unfold("Add partitions")))
        expect("the partitions", [row[0] for row in plain.rows("Partitions")], ["0", "1"])
        plain.press("Delete", {"Type the topic name": "parcel"}, plain.ask("Delete topic"))
        plain.sees("Nothing was deleted")
        plain.follow("Topics", TOPIC)
        plain.press("Delete", {"Type the topic name": TOPIC}, plain.ask("Delete topic"))
    admin = dev.admin()
    eventually("the topic exists", lambda: TOPIC in admin.list_topics(timeout=PATIENCE).topics, False, PATIENCE)


STEPS = [
    a_topic_opens_on_its_messages_below_its_activity,
    a_record_expands_folds_and_is_copied_exactly,
    binary_values_have_a_text_column_and_integer_readings,
    hostile_records_stay_text_and_fit_the_page,
    decoded_records_are_filtered_by_field,
    configs_are_edited_in_their_rows,
    a_topics_pages_work_without_scripts,
]
