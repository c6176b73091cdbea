"""Checks the registry's Protobuf texts and verdicts against protoc and Python's protobuf library.

For each generated pair of schemas:

- The canonical and the normalized text compile to a descriptor that is equivalent to the original's.
- The source and its descriptor have the same normalized text.
- The verdict is the one that Confluent's rules give for the change.
- If the verdict is "compatible", records written with the old schema parse with the new one, and shared fields keep
  their values. KNOWN_LOSSES lists where Confluent's rules allow a change that does not keep them.
"""

from __future__ import annotations

import base64
import copy
import importlib
import random
import tempfile
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

REQUIREMENTS = ["grpcio-tools==1.86.1", "protobuf==7.37.1"]

KNOWN_LOSSES = {
    "narrowed": "an integer is truncated, changes its sign, or becomes a boolean",
    "not UTF-8": "bytes become a string, and a record with other bytes does not parse",
    "closed enum": "a proto2 enum lacks the number, so the field reads as unset",
    "no longer repeated": "only the last element is read, and a packed list is not read at all",
    "now required": "an optional string, bytes or message field becomes required, and old records lack it",
}

RECORDS_PER_PAIR = 5
# Types in one group have the same encoding.
ENCODINGS = [
    ["int32", "uint32", "int64", "uint64", "bool", "Color"],
    ["sint32", "sint64"],
    ["string", "bytes"],
    ["fixed32", "sfixed32"],
    ["fixed64", "sfixed64"],
    ["float"],
    ["double"],
    ["Item"],
    ["Root"],
    ["Root.Part"],
    ["google.protobuf.Timestamp"],
]
TYPES = [name for group in ENCODINGS for name in group]
MESSAGES = ["Item", "Root", "Root.Part", "google.protobuf.Timestamp"]
MAP_KEYS = ["string", "int32", "uint64", "sint32", "bool"]
DEFAULTS = {
    "int32": "-0x10",
    "uint64": "18446744073709551615",
    "bool": "true",
    "Color": "GREEN",
    "string": r'"a\tb" "\"\u00e9"',
    "bytes": r'"\000\xff\'"',
    "float": "1.10",
    "double": "-1e30",
}
# Random fields would rarely give a valid value of these types.
WELL_KNOWN_JSON = {
    "Timestamp": ["0001-01-01T00:00:00Z", "1970-01-01T00:00:00Z", "9999-12-31T23:59:59.999999999Z"],
    "Duration": ["0s", "-0.000001s", "315576000000.5s"],
    "FieldMask": ["", "a.isSet,b"],
    "Value": [None, 0.5, "NaN", False, [], {"a": None}],
    "Struct": [{}, {"@type": "x", "": [1e300]}],
    "ListValue": [[], [None, [{}]]],
    "Any": [
        {},
        {"@type": "type.googleapis.com/google.protobuf.Value", "value": None},
        {"@type": "type.googleapis.com/google.protobuf.Int64Value", "value": "0"},
    ],
}
FIELD_OPTIONS = [
    "deprecated = true",
    "(rule).limit = 0x20",
    '(rule) = { tags: "a" ratio: 0.250 tags: ["b\\n"] inner { limit: -1 } }',
    '(rule) = { notes { key: "z" value: "" } notes { key: "a" value: "b" } }',
    "(weights) = 1, (weights) = 2",
]
OPTION_DECLARATIONS = """
import "google/protobuf/descriptor.proto";
message Rule {
  OPTIONAL int32 limit = 1; repeated string tags = 2; OPTIONAL double ratio = 3; OPTIONAL Rule inner = 4;
  map<string, string> notes = 5;
}
extend google.protobuf.FieldOptions { OPTIONAL Rule rule = NUMBER0; repeated int32 weights = NUMBER1; }
"""


@dataclass
class Field:
    number: int
    name: str
    type: str
    label: str = ""
    oneof: str = ""
    map_key: str = ""
    option: str = ""
    has_default: bool = False


@dataclass
class Schema:
    index: int
    is_proto3: bool
    has_options: bool
    messages: dict[str, list[Field]] = field(default_factory=dict)
    colors: tuple[str, ...] = ("GREEN = 0", "RED = 2", "BLUE = -1")
    has_spare_message: bool = True
    package_suffix: str = ""

    @property
    def package(self) -> str:
        return f"pair{self.index}.v1{self.package_suffix}"

    @property
    def plain_label(self) -> str:
        return "" if self.is_proto3 else "optional"


def new_field(rng: random.Random, schema: Schema, number: int) -> Field:
    made = Field(number, f"field_{number}", rng.choice(TYPES), schema.plain_label)
    shape = rng.randrange(10)
    if shape < 2:
        made.label = "repeated"
    elif shape < 5:
        made.label, made.oneof = "", rng.choice(["first", "second"])
    elif shape == 5:
        made.label, made.map_key = "", rng.choice(MAP_KEYS)
    elif shape == 6:
        made.label = "optional" if schema.is_proto3 or made.type in MESSAGES else "required"
    if rng.random() < 0.3:
        made.option = rng.choice([f'json_name = "j{number}"', *FIELD_OPTIONS[: 5 if schema.has_options else 1]])
    made.has_default = rng.random() < 0.5
    return made


def new_schema(rng: random.Random, index: int) -> Schema:
    schema = Schema(index, is_proto3=rng.random() < 0.6, has_options=rng.random() < 0.25)
    for name, count in [("Root", rng.randint(3, 8)), ("Part", 2), ("Item", 2)]:
        schema.messages[name] = [new_field(rng, schema, number) for number in rng.sample(range(1, 40), count)]
    return schema


def field_text(schema: Schema, it: Field) -> str:
    options = [it.option] if it.option else []
    if it.has_default and not schema.is_proto3 and it.type in DEFAULTS and it.label != "repeated" and not it.map_key:
        options.insert(0, f"default = {DEFAULTS[it.type]}")
    kind = f"map<{it.map_key},{it.type}>" if it.map_key else f"{it.label} {it.type}"
    return f"{kind} {it.name} = {it.number}" + (f" [{', '.join(options)}];" if options else ";")


def body_text(schema: Schema, name: str) -> str:
    fields = schema.messages[name]
    lines = [
        f"oneof {oneof} {{ {' '.join(field_text(schema, it) for it in fields if it.oneof == oneof)} }}"
        for oneof in sorted({it.oneof for it in fields} - {""})
    ]
    return "\n".join(lines + [field_text(schema, it) for it in fields if not it.oneof])


def schema_text(schema: Schema) -> str:
    declarations = OPTION_DECLARATIONS.replace("OPTIONAL", schema.plain_label)
    proto2_only = "extensions 300, 200 to 250; repeated group Extra = 90 { optional int32 count = 1; }"
    return f"""// Generated.
syntax = "proto{3 if schema.is_proto3 else 2}";
option optimize_for = SPEED; option java_package = "com.example";
package {schema.package};
import "google/protobuf/timestamp.proto";
enum Color {{ {"; ".join(schema.colors)}; reserved 10 to max; }}
message Root {{
  reserved "old", "older"; reserved 110 to 120, 100;
  {body_text(schema, "Root")}
  message Part {{ {body_text(schema, "Part")} }}
  {"" if schema.is_proto3 else proto2_only}
}}
message Item {{ option deprecated = true; {body_text(schema, "Item")} }}
{"message Spare {}" if schema.has_spare_message else ""}
service Store {{ rpc Watch(Item) returns (stream Root) {{ option idempotency_level = IDEMPOTENT; }} }}
{declarations.replace("NUMBER", str(5000 + schema.index)) if schema.has_options else ""}
"""


def change_schema(rng: random.Random, schema: Schema) -> bool:
    """Makes one change and returns whether Confluent's rules allow it."""
    fields = schema.messages[rng.choice(["Root", "Root", "Part", "Item"])]
    it = rng.choice(fields)
    siblings = [other for other in fields if other is not it and it.oneof and other.oneof == it.oneof]
    encoding = next(group for group in ENCODINGS if it.type in group)
    change = rng.choice(["add", "remove", "rename", "similar", "similar", "type", "label", "label", "oneof", "file"])

    if change == "add":
        fields.append(new_field(rng, schema, 50))
        return fields[-1].label != "required"
    if change == "remove":
        fields.remove(it)
        return it.label != "required" and not siblings
    if change in ("similar", "type"):
        it.type = rng.choice(encoding if change == "similar" else TYPES)
        return it.type in encoding
    if change == "label" and not it.oneof and not it.map_key:
        old, it.label = it.label, rng.choice(["optional", "repeated", "" if schema.is_proto3 else "required"])
        return it.type in ["string", "bytes", *MESSAGES] or old == it.label or "" in (old, it.label)
    if change == "oneof" and it.oneof:
        it.oneof, it.label = "", schema.plain_label
        return True
    if change == "oneof" and not it.map_key:
        is_first_member = all(other.oneof != "first" for other in fields)
        it.oneof, it.label = "first", ""
        return is_first_member
    if change == "file":
        return change_file(rng, schema)
    it.name = f"renamed_{it.number}"
    return True


def change_file(rng: random.Random, schema: Schema) -> bool:
    change = rng.choice(["package", "message", "enum"])
    if change == "package":
        schema.package_suffix = "beta"
    elif change == "message":
        schema.has_spare_message = False
    else:
        schema.colors = ("GREEN = 0", "YELLOW = 3")
    return change == "enum"


def compile_texts(texts: list[str]) -> list:
    """Compiles files whose packages differ in one run of protoc, and returns their descriptors."""
    import grpc_tools
    from google.protobuf import descriptor_pb2
    from grpc_tools import protoc

    with tempfile.TemporaryDirectory() as directory:
        names = [f"{index}.proto" for index in range(len(texts))]
        for name, text in zip(names, texts, strict=True):
            # The normalized text does not state proto2, and protoc warns about that.
            syntax = "" if "syntax = " in text else 'syntax = "proto2";'
            Path(directory, name).write_text(syntax + text, encoding="utf-8")
        includes = [f"-I{directory}", f"-I{Path(grpc_tools.__file__).parent / '_proto'}"]
        # protoc warns about unused imports only in the files that it is given.
        imports = "".join(f'import public "{name}";' for name in names)
        Path(directory, "all.proto").write_text(f'syntax = "proto3"; {imports}')
        status = protoc.main(["protoc", *includes, "--include_imports", f"-o{directory}/out", "all.proto"])
        assert status == 0, "protoc refuses a text; its errors are on stderr"
        files = descriptor_pb2.FileDescriptorSet.FromString(Path(directory, "out").read_bytes()).file
    by_name = {file.name: file for file in files}
    return [by_name[name] for name in names]


def load_pool(file):
    from google.protobuf import descriptor_pool

    pool = descriptor_pool.DescriptorPool()
    for path in file.dependency:
        module = importlib.import_module(f"google.protobuf.{Path(path).stem}_pb2")
        pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    pool.Add(file)
    return pool


def message_class(pool, name: str):
    from google.protobuf import message_factory

    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


def comparable(file, pool):
    """Returns a copy of a descriptor without the orders that have no meaning."""
    file = copy.deepcopy(file)
    file.ClearField("name")
    file.dependency.sort()
    for enum in file.enum_type:
        enum.value.sort(key=lambda it: it.number)
    pending = list(file.message_type)
    while pending:
        message = pending.pop()
        for it in message.field:
            if it.HasField("oneof_index"):
                it.name += "/" + message.oneof_decl[it.oneof_index].name
                it.oneof_index = 0
            if it.HasField("options") and file.extension:
                options = message_class(pool, "google.protobuf.FieldOptions").FromString(it.options.SerializeToString())
                it.options.ParseFromString(options.SerializeToString(deterministic=True))
        message.field.sort(key=lambda it: it.number)
        message.oneof_decl.sort(key=lambda it: it.name)
        message.nested_type.sort(key=lambda it: it.name)
        message.reserved_range.sort(key=lambda it: it.start)
        message.extension_range.sort(key=lambda it: it.start)
        pending.extend(message.nested_type)
    return file


def type_name(descriptor) -> str:
    from google.protobuf import descriptor_pb2

    return descriptor_pb2.FieldDescriptorProto.Type.Name(descriptor.type).removeprefix("TYPE_").lower()


def is_map(descriptor) -> bool:
    return descriptor.message_type is not None and descriptor.message_type.GetOptions().map_entry


def random_scalar(rng: random.Random, descriptor):
    name = type_name(descriptor)
    if name == "enum":
        unknown = [] if descriptor.enum_type.is_closed else [7]
        return rng.choice([it.number for it in descriptor.enum_type.values] + unknown)
    if name[-2:] in ("32", "64"):
        bits = int(name[-2:])
        low = 0 if name.startswith(("uint", "fixed")) else -(1 << bits - 1)
        return rng.choice([0, 1, 2, low, low + (1 << bits) - 1, low + rng.getrandbits(bits)])
    choices = {"bool": [False, True], "string": ["", "a", "é\n"], "bytes": [b"", b"a", b"\xff\x00"]}
    return rng.choice(choices.get(name, [0.0, -0.0, -1.5, 0.1, float("inf")]))


def fill(rng: random.Random, message, depth: int = 0) -> None:
    from google.protobuf import json_format

    message.SetInParent()
    if samples := WELL_KNOWN_JSON.get(message.DESCRIPTOR.name):
        json_format.ParseDict(copy.deepcopy(rng.choice(samples)), message, descriptor_pool=message.DESCRIPTOR.file.pool)
        return
    for it in message.DESCRIPTOR.fields:
        if not it.is_required and (rng.random() < 0.25 or (it.message_type and depth >= 2)):
            continue
        target = getattr(message, it.name)
        if is_map(it):
            key, value = it.message_type.fields
            if value.message_type:
                fill(rng, target[random_scalar(rng, key)], depth + 1)
            else:
                target[random_scalar(rng, key)] = random_scalar(rng, value)
        elif it.is_repeated:
            for _ in range(rng.randint(1, 2)):
                if it.message_type:
                    fill(rng, target.add(), depth + 1)
                else:
                    target.append(random_scalar(rng, it))
        elif it.message_type:
            fill(rng, target, depth + 1)
        else:
            setattr(message, it.name, random_scalar(rng, it))


def expected_scalar(value, reader, losses: set[str]):
    """Returns what the reader's field holds for a written value, or None if it drops the value."""
    name = type_name(reader)
    if name in ("string", "bytes"):
        return value.encode() if isinstance(value, str) else value
    if name in ("float", "double"):
        return value
    if name == "bool":
        read = int(value != 0)
    elif name == "sint32":
        zigzag = (value << 1 ^ value >> 63) & 0xFFFFFFFF
        read = zigzag >> 1 ^ -(zigzag & 1)
    else:
        bits = 64 if name.endswith("64") else 32
        low = 0 if name.startswith(("uint", "fixed")) else -(1 << bits - 1)
        read = (value - low) % (1 << bits) + low
    if read != value:
        losses.add("narrowed")
    if name == "enum" and reader.enum_type.is_closed and read not in reader.enum_type.values_by_number:
        losses.add("closed enum")
        return None
    return read


def compare_values(written: list, read: list, reader, losses: set[str]) -> None:
    if reader.message_type:
        for old, new in zip(written, read, strict=True):
            compare_messages(old, new, losses)
        return
    expected = [expected_scalar(value, reader, losses) for value in written]
    if None not in expected:
        actual = [value.encode() if isinstance(value, str) else value for value in read]
        assert actual == expected, f"{reader.full_name}: wrote {written}, read {read}"


def compare_messages(old, new, losses: set[str]) -> None:
    for writer, written in old.ListFields():
        reader = new.DESCRIPTOR.fields_by_number.get(writer.number)
        if reader is None:
            continue
        read = getattr(new, reader.name)
        if writer.is_repeated and not reader.is_repeated:
            losses.add("no longer repeated")
        elif is_map(writer):
            for key in written:
                values = [read[key]] if key in read else []
                compare_values([written[key]], values, reader.message_type.fields[1], losses)
        else:
            written = list(written) if writer.is_repeated else [written]
            compare_values(written, list(read) if reader.is_repeated else [read], reader, losses)


def read_records(rng: random.Random, old: Schema, new: Schema, old_pool, new_pool) -> set[str]:
    """Writes records with the old schema, reads them with the new one, and returns the known losses."""
    from google.protobuf.message import DecodeError

    shared = [
        (before, after)
        for name, fields in old.messages.items()
        for before in fields
        for after in new.messages[name]
        if before.number == after.number
    ]
    losses: set[str] = set()
    for _ in range(RECORDS_PER_PAIR):
        written = message_class(old_pool, f"{old.package}.Root")()
        fill(rng, written)
        try:
            read = message_class(new_pool, f"{new.package}.Root").FromString(written.SerializeToString())
        except DecodeError:
            assert any((a.type, b.type) == ("bytes", "string") for a, b in shared), "a record does not parse"
            losses.add("not UTF-8")
            continue
        compare_messages(written, read, losses)
        if not read.IsInitialized() and "closed enum" not in losses:
            assert any(a.label != b.label == "required" for a, b in shared), "a required field is missing"
            losses.add("now required")
    return losses


def check(registry, pairs: int, seed: int) -> str:
    rng = random.Random(seed)
    olds = [new_schema(rng, index) for index in range(pairs)]
    news = copy.deepcopy(olds)
    allowed = [change_schema(rng, schema) for schema in news]
    old_texts, new_texts = [schema_text(it) for it in olds], [schema_text(it) for it in news]
    canonical = [registry.canonical("PROTOBUF", text) for text in old_texts]
    normalized = [registry.canonical("PROTOBUF", text, normalize=True) for text in old_texts]
    old_files, new_files, *printed_files = map(compile_texts, [old_texts, new_texts, canonical, normalized])

    compatible = 0
    losses: Counter[str] = Counter()
    for index, old_file in enumerate(old_files):
        try:
            pool = load_pool(old_file)
            original = comparable(old_file, pool)
            for files in printed_files:
                assert comparable(files[index], pool) == original, f"the printed text differs:\n{files[index]}"
            descriptor = base64.b64encode(old_file.SerializeToString()).decode()
            from_descriptor = registry.canonical("PROTOBUF", descriptor, normalize=True)
            assert from_descriptor == normalized[index], f"the descriptor normalizes to:\n{from_descriptor}"

            messages = registry.verdict("PROTOBUF", new_texts[index], rng.choice([old_texts[index], descriptor]))
            assert (not messages) == allowed[index], f"unexpected verdict: {messages or 'compatible'}"
            if not messages:
                compatible += 1
                losses.update(read_records(rng, olds[index], news[index], pool, load_pool(new_files[index])))
        except AssertionError as error:
            texts = f"old:\n{old_texts[index]}\nnew:\n{new_texts[index]}"
            raise AssertionError(f"seed {seed}, pair {index}: {error}\n{texts}") from error

    known = ", ".join(f"{name} {losses[name]}" for name in KNOWN_LOSSES)
    return (
        f"{pairs} Protobuf pairs: {compatible} compatible with {compatible * RECORDS_PER_PAIR} records read, "
        f"{pairs - compatible} incompatible; pairs with known losses: {known}"
    )
