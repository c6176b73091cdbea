"""Compares the CLI and the broker's validation with Google's protobuf library, on generated schemas and records.

- `ottla consume` prints the members that the library prints, and the library reads that JSON as the same message.
- `ottla produce` encodes its own JSON and the library's as the same message.
- The library parses every corrupted payload that the broker accepts.
"""

from __future__ import annotations

import json
import random
from typing import Any

import protobuf_oracle as generated
from google.protobuf import json_format, text_format
from record_topic import RECORDS_PER_SCHEMA, RecordTopic
from testbed import Testbed

CORRUPTED_PER_SCHEMA = 8
WELL_KNOWN = {
    "any": ["Any"],
    "duration": ["Duration"],
    "field_mask": ["FieldMask"],
    "struct": ["Struct", "Value", "ListValue"],
    "wrappers": ["FloatValue", "UInt64Value", "BytesValue", "BoolValue"],
}


def schema_text(rng: random.Random, index: int) -> str:
    schema = generated.new_schema(rng, index)
    for number, names in enumerate(WELL_KNOWN.values(), 50):
        field = generated.new_field(rng, schema, number)
        field.type = f"google.protobuf.{rng.choice(names)}"
        schema.messages["Root"].append(field)
    return generated.schema_text(schema) + "".join(f'import "google/protobuf/{it}.proto";' for it in WELL_KNOWN)


def shape(value: Any) -> Any:
    """JSON without the spelling of its numbers."""
    if isinstance(value, dict):
        return {key: shape(it) for key, it in value.items()}
    if isinstance(value, list):
        return [shape(it) for it in value]
    return "number" if type(value) in (int, float) else value


def check_schema(topic: RecordTopic, rng: random.Random, file: Any) -> int:
    """Returns the number of corrupted payloads that the broker accepted."""
    pool = generated.load_pool(file)
    root = generated.message_class(pool, f"{file.package}.Root")
    messages = [root() for _ in range(RECORDS_PER_SCHEMA)]
    for message in messages:
        generated.fill(rng, message)
    payloads = [it.SerializeToString(deterministic=True) for it in messages]

    def assert_same(read: Any, written: Any, line: str) -> None:
        # The text format expands an Any, and distinguishes -0.0 from 0.0.
        ours, theirs = (text_format.MessageToString(it, descriptor_pool=pool) for it in (read, written))
        assert ours == theirs, f"{line} is\n{ours}\nin place of\n{theirs}"

    lines, warnings = topic.decode(payloads)
    assert not warnings, warnings
    for message, line in zip(messages, lines, strict=True):
        theirs = json_format.MessageToDict(
            message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True, descriptor_pool=pool
        )
        assert shape(json.loads(line)) == shape(theirs), f"printed {line} in place of {theirs}"
        assert_same(json_format.Parse(line, root(), descriptor_pool=pool), message, line)

    lines += [json_format.MessageToJson(it, indent=None, descriptor_pool=pool) for it in messages]
    for message, line, payload in zip(messages * 2, lines, topic.encode(lines), strict=True):
        assert_same(root.FromString(payload), message, line)

    accepted = 0
    for payload in filter(None, payloads[:CORRUPTED_PER_SCHEMA]):
        at = rng.randrange(len(payload))
        corrupted = payload[:at] + rng.randbytes(1) + payload[at + 1 :]
        if topic.accepts([corrupted]):
            assert root.FromString(corrupted).IsInitialized(), f"{corrupted.hex()} lacks a required field"
            accepted += 1
    return accepted


def protobuf_records(testbed: Testbed) -> str:
    rng, accepted = random.Random(testbed.options.seed), 0
    texts = [schema_text(rng, index) for index in range(testbed.options.schemas)]
    with RecordTopic(testbed, "PROTOBUF") as topic:
        for text, file in zip(texts, generated.compile_texts(texts), strict=True):
            try:
                topic.register(text)
                accepted += check_schema(topic, rng, file)
            except Exception as error:
                raise AssertionError(f"--seed {testbed.options.seed}: {error}\n{text}") from error
    return f"{len(texts) * RECORDS_PER_SCHEMA} records as in Google's library, which read {accepted} corrupted ones"
