"""The step that looks at subjects, and at records that have a schema."""

from __future__ import annotations

import json

from dev_cluster import Dev, flush
from harness.table import expect
from harness.wire import Wire
from playwright.sync_api import expect as see
from registry_client import avro_record, avro_string, framed, register
from visitor import MARKUP, Visitor


def schemas_are_shown_and_decode_records(visitor: Visitor, dev: Dev) -> None:
    visitor.follow("Schemas")
    visitor.sees("No subjects found")
    dev.ottla("topic", "create", "invoices", "--partitions", "1")
    with Wire(dev.bootstrap) as wire:
        key = register(wire, "invoices-key", "string")
        register(wire, "invoices-value", avro_record("customer", "fax"))
        value = register(wire, "invoices-value", avro_record("customer", "note", doc=MARKUP))
        register(wire, MARKUP, {"properties": {MARKUP: {"type": "string"}}}, "JSON")
    producer = dev.producer()
    for number, payload in enumerate((avro_string("Ann") + avro_string(MARKUP), avro_string("Bo"))):
        producer.produce("invoices", framed(value, payload), framed(key, avro_string(f"invoice-{number}")))
    flush(producer)

    visitor.follow("Schemas")
    subjects = [[MARKUP, "1", "JSON"], ["invoices-key", "1", "AVRO"], ["invoices-value", "2", "AVRO"]]
    expect("the subjects", [[*row[:2], row[3]] for row in visitor.rows("Subjects")], subjects)
    visitor.inspect("schemas")
    visitor.follow(MARKUP)
    expect("the field names", list(json.loads(visitor.table("Schema").inner_text())["properties"]), [MARKUP])
    visitor.inspect("subject-markup")

    visitor.follow("Topics", "invoices", "Subjects", "invoices-value")
    visitor.sees("Compatibility BACKWARD")
    visitor.inspect("subject")
    visitor.follow("Changes since version 1")
    see(visitor.main.locator("del", has_text='"fax"')).to_have_count(1)
    see(visitor.main.locator("ins", has_text="<script>")).to_have_count(1)
    visitor.inspect("difference")

    visitor.follow("Topics", "invoices", "Messages")
    see(visitor.row("Messages", "invoice-1")).to_contain_text("Not decoded: field note")
    visitor.inspect("decoded")
    visitor.press("Show", {"Key is": "invoice-0", "Contains": '"customer":"ann"'})
    with visitor.page.expect_navigation():
        visitor.table("Messages").get_by_role("link").first.click()
    shown = json.loads(visitor.main.locator(".tree").first.text_content())
    expect("the decoded value", shown, {"customer": "Ann", "note": MARKUP})
    visitor.inspect("decoded-message")
    visitor.follow(f"schema {value}")
    expect("the subjects with that id", [row[0] for row in visitor.rows("Subjects")], ["invoices-value"])

    visitor.follow("Topics", "invoices", "Produce")
    visitor.refused("Produce", "customer", {"Key": "invoice-2", "Value": '{"customer": 7}'})
    visitor.inspect("produce-schema")
    visitor.press("Produce", {"Value": '{"customer": "Cy"}'})
    record = dev.record("invoices", 0, 2)
    expect("the produced key", record.key(), framed(key, avro_string("invoice-2")))
    expect("the produced value", record.value(), framed(value, avro_string("Cy") + avro_string("")))
