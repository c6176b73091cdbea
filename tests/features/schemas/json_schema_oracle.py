"""Checks the registry's JSON Schema verdicts against Python's `jsonschema`.

Each pair is a generated schema and a mutation of it. Whenever the registry says that one can read the other, every
generated instance that is valid under the writer's schema must be valid under the reader's.

Confluent's rules, which the registry follows, knowingly accept three changes that can make an instance invalid:

1. A property with a `default` becomes required. A validator does not fill in defaults.
2. `oneOf` gains or widens a branch, so that an instance matches two branches.
3. With the policy LENIENT, optional properties are added to an open object or removed from a closed one, or an object
   is closed.

The first two are counted, and only if they explain the failure. Of the third, the oracle checks that LENIENT accepts
whatever the default policy does.
"""

from __future__ import annotations

import json
import random
from collections import Counter
from collections.abc import Iterator
from typing import Any

REQUIREMENTS = ["jsonschema==4.26.0"]

DRAFTS = {
    4: "http://json-schema.org/draft-04/schema#",
    6: "http://json-schema.org/draft-06/schema#",
    7: "http://json-schema.org/draft-07/schema#",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
INSTANCES = 24
NAMES = ["a", "b", "ab", "c"]
PATTERNS = ["^a", "^b", "b$", "^[ac]+$"]
SCALARS = {
    "null": [None],
    "boolean": [False, True],
    "integer": [-1, 0, 1, 2, 3, 4, 6],
    "number": [-0.5, 0, 0.5, 1, 1.5, 2, 4],
    "string": ["", "a", "b", "ab", "ca", "abc"],
}
TYPES = [*SCALARS, "array", "object"]
CONSTANTS = [None, True, 2, 3, 1.5, "a", "ab", "b"]
KEYWORDS = {
    "number": ["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"],
    "string": ["minLength", "maxLength", "pattern", "format"],
    "array": ["items", "items", "tuple", "rest", "minItems", "maxItems", "uniqueItems", "contains", "minContains",
              "maxContains", "unevaluatedItems"],
    "object": ["properties", "properties", "required", "additionalProperties", "additionalProperties",
               "patternProperties", "minProperties", "maxProperties", "dependentRequired", "dependentSchemas",
               "propertyNames", "unevaluatedProperties"],
    "any": ["type", "enum", "const", "default", "allOf", "anyOf", "oneOf", "not", "if"],
}
MAPS = ("properties", "patternProperties", "definitions", "dependencies", "dependentSchemas")
LISTS = ("allOf", "anyOf", "oneOf", "prefixItems", "items")
SINGLES = ("items", "additionalItems", "additionalProperties", "unevaluatedItems", "unevaluatedProperties", "contains",
           "propertyNames", "then", "else")


def subschemas(schema: Any, singles: tuple[str, ...] = (*SINGLES, "not", "if")) -> Iterator[dict]:
    """A schema and all schemas in it."""
    if not isinstance(schema, dict):
        return
    yield schema
    children = [schema.get(keyword) for keyword in singles]
    children += [child for keyword in MAPS for child in schema.get(keyword, {}).values()]
    children += [child for keyword in LISTS if isinstance(schema.get(keyword), list) for child in schema[keyword]]
    for child in children:
        yield from subschemas(child, singles)


class Generator:
    """Schemas of one draft, mutations and instances, from so few names and values that they often collide."""

    def __init__(self, rng: random.Random, draft: int) -> None:
        self.rng = rng
        self.draft = draft

    def document(self) -> dict:
        schema = self.schema(2, self.rng.choice(["object", "object", "array", None]))
        schema["definitions"] = {"shared": self.schema(1)}
        if self.draft != 7:
            schema["$schema"] = DRAFTS[self.draft]
        return schema

    def schema(self, depth: int, kind: str | None = None) -> dict:
        kind = kind or self.rng.choice(TYPES)
        schema: dict = {"type": kind} if self.rng.random() < 0.8 else {}
        if kind == "object" and depth > 0:
            self.set_keyword(schema, "properties", depth)
        for _ in range(self.rng.randrange(3) if depth >= 0 else 0):
            self.set_keyword(schema, self.keyword(kind), depth)
        return schema

    def nested(self, depth: int) -> dict:
        """The schema of a property or item. References occur only here, so every cycle consumes input."""
        if self.rng.random() < 0.15:
            return {"$ref": self.rng.choice(["#", "#/definitions/shared"])}
        return self.schema(depth - 1)

    def keyword(self, kind: Any) -> str:
        kind = "number" if kind == "integer" else str(kind)
        return self.rng.choice(KEYWORDS[kind if kind in KEYWORDS and self.rng.random() < 0.7 else "any"])

    def set_keyword(self, schema: dict, keyword: str, depth: int) -> None:
        rng, kind = self.rng, schema.get("type") if isinstance(schema.get("type"), str) else None
        match keyword:
            case "type":
                schema[keyword] = rng.choice([rng.choice(TYPES), rng.sample(TYPES, 3), "number"])
            case "enum":
                schema[keyword] = rng.sample(CONSTANTS, rng.randint(1, 6))
            case "const" | "default":
                schema[keyword] = rng.choice(CONSTANTS)
            case "exclusiveMinimum" | "exclusiveMaximum" if self.draft == 4:
                schema.setdefault(keyword.removeprefix("exclusive").lower(), 2)
                schema[keyword] = rng.random() < 0.7
            case "multipleOf":
                schema[keyword] = rng.choice([0.5, 1, 2, 3, 4])
            case "pattern":
                schema[keyword] = rng.choice(PATTERNS)
            case "format":
                schema[keyword] = rng.choice(["email", "date"])
            case "uniqueItems":
                schema[keyword] = rng.random() < 0.8
            case "required":
                schema[keyword] = rng.sample(NAMES, rng.randint(1, 2))
            case "properties" | "patternProperties":
                for name in rng.sample(NAMES if keyword == "properties" else PATTERNS, rng.randint(1, 2)):
                    schema.setdefault(keyword, {})[name] = self.nested(depth)
            case "dependentRequired" | "dependentSchemas":
                value = rng.sample(NAMES, 1) if keyword == "dependentRequired" else self.schema(depth - 1, "object")
                schema.setdefault(keyword if self.draft > 7 else "dependencies", {})[rng.choice(NAMES)] = value
            case "propertyNames":
                schema[keyword] = self.schema(0, "string")
            case "items" | "contains":
                schema[keyword] = self.nested(depth)
            case "tuple":
                items = [self.nested(depth) for _ in range(rng.randint(1, 2))]
                schema["prefixItems" if self.draft == 2020 else "items"] = items
            case "rest" | "additionalProperties" | "unevaluatedProperties" | "unevaluatedItems":
                rest = "items" if self.draft == 2020 else "additionalItems"
                schema[rest if keyword == "rest" else keyword] = rng.choice([False, False, True, self.nested(depth)])
            case "allOf" | "anyOf" | "oneOf":
                for _ in range(1 if keyword in schema else 2):
                    schema.setdefault(keyword, []).append(self.schema(depth - 1, kind))
            case "not":
                schema[keyword] = self.schema(depth - 1)
            case "if":
                schema.update({name: self.schema(depth - 1, kind) for name in ("if", rng.choice(["then", "else"]))})
            case _:
                schema[keyword] = rng.randrange(4)

    def mutate(self, document: dict) -> None:
        rng = self.rng
        schema = rng.choice([it for it in subschemas(document) if "$ref" not in it])
        present = [keyword for keyword in schema if keyword not in ("$schema", "definitions")]
        keyword, choice = rng.choice(present) if present else None, rng.random()
        value = schema.get(keyword)
        if keyword is None or choice < 0.35:
            self.set_keyword(schema, self.keyword(schema.get("type")), 1)
        elif choice < 0.45:
            branch = {name: schema.pop(name) for name in present}
            schema[rng.choice(["allOf", "anyOf", "oneOf"])] = rng.sample([branch, self.schema(0)], 2)
        elif choice < 0.75 and isinstance(value, list) and len(value) > 1:
            value.pop(rng.randrange(len(value)))
        elif choice < 0.75 and keyword in MAPS and value:
            del value[rng.choice(list(value))]
        elif choice < 0.75 and type(value) is int:
            schema[keyword] = value + rng.randint(1, 2)
        else:
            del schema[keyword]
            if self.draft == 4:
                schema.pop(f"exclusive{keyword.title()}", None)

    def instance(self, schema: Any, root: dict, depth: int = 3) -> Any:
        """A value that is likely to be valid."""
        rng = self.rng
        schema = dict(schema) if isinstance(schema, dict) else {}
        if "$ref" in schema:
            schema = dict(root if schema["$ref"] == "#" else root["definitions"]["shared"])
        branches = [rng.choice(schema[keyword]) for keyword in ("anyOf", "oneOf") if keyword in schema]
        for branch in branches + schema.get("allOf", []):
            schema = branch | schema | {"properties": branch.get("properties", {}) | schema.get("properties", {})}
        if ("const" in schema or "enum" in schema) and rng.random() < 0.9:
            return rng.choice(schema.get("enum") or [schema["const"]])

        kind = schema.get("type", TYPES + ["object"] * 4 * bool(schema.get("properties")))
        kind = rng.choice(kind) if isinstance(kind, list) else kind
        if kind in SCALARS:
            return rng.choice(SCALARS[kind])
        if depth == 0:
            return [] if kind == "array" else {}
        if kind == "array":
            items = schema.get("items")
            prefix = items if isinstance(items, list) else schema.get("prefixItems", [])
            rest = schema.get("additionalItems") if isinstance(items, list) else items
            return [self.instance(it, root, depth - 1) for it in [*prefix, *[rest] * 4][:rng.randrange(5)]]
        declared, other = schema.get("properties", {}), schema.get("additionalProperties")
        names = [name for name in [*NAMES, "z"]
                 if name in schema.get("required", []) or rng.random() < (0.6 if name in declared else 0.15)]
        return {name: self.instance(declared.get(name, other), root, depth - 1) for name in names}


def as_confluent_reads(text: str) -> dict:
    """The schema without the requirements of known differences 1 and 2."""
    root = json.loads(text)

    def has_default(schema: Any) -> bool:
        if not isinstance(schema, dict):
            return False
        targets = {"#": [root], "#/definitions/shared": [root["definitions"]["shared"]]}.get(schema.get("$ref"), [])
        return "default" in schema or any(has_default(it) for it in targets + schema.get("allOf", []))

    for schema in list(subschemas(root, SINGLES)):
        if "required" in schema:
            declared = schema.get("properties", {})
            schema["required"] = [name for name in schema["required"] if not has_default(declared.get(name))]
        if "oneOf" in schema:
            schema.setdefault("allOf", []).append({"anyOf": schema.pop("oneOf")})
    return root


def check_direction(registry: Any, generator: Generator, reader: dict, writer: dict, counts: Counter) -> None:
    import jsonschema

    validator = jsonschema.validators.validator_for(writer, default=jsonschema.Draft7Validator)
    reader_text, writer_text = json.dumps(reader), json.dumps(writer)
    pair = f"\nreader: {reader_text}\nwriter: {writer_text}"
    if registry.verdict("JSON", reader_text, writer_text):
        counts["incompatible"] += 1
        return
    counts["compatible"] += 1
    assert not registry.verdict("JSON", reader_text, writer_text, lenient=True), f"only LENIENT refuses{pair}"

    old, new = validator(writer), validator(reader)
    for _ in range(INSTANCES):
        instance = generator.instance(writer, writer)
        if not old.is_valid(instance):
            continue
        counts["instances"] += 1
        if new.is_valid(instance):
            continue
        is_known = validator(as_confluent_reads(reader_text)).is_valid(instance)
        assert is_known, f"compatible, but the reader refuses {json.dumps(instance)}{pair}"
        counts["known"] += 1


def check(registry: Any, pairs: int, seed: int) -> str:
    """Compare `pairs` pairs of schemas in both directions."""
    rng = random.Random(seed)
    counts: Counter = Counter()
    for index in range(pairs):
        generator = Generator(rng, rng.choice([4, 6, 7, 7, 2019, 2020, 2020]))
        old = generator.document()
        new = json.loads(json.dumps(old))
        for _ in range(rng.randint(1, 2)):
            generator.mutate(new)
        check_direction(registry, generator, new, old, counts)
        check_direction(registry, generator, old, new, counts)

        if index % 10 == 0:
            text = json.dumps(old, indent=1)
            for normalize in (False, True):
                expected = json.dumps(old, separators=(",", ":"), sort_keys=normalize)
                assert registry.canonical("JSON", text, normalize=normalize) == expected, expected
            annotated = json.dumps(old | {"description": "changed"})
            assert not registry.verdict("JSON", annotated, text), f"a description is incompatible: {annotated}"

    # A registry that refuses everything would otherwise pass.
    assert pairs < 100 or counts["compatible"] > pairs / 2, counts
    return (f"JSON Schema: {pairs} pairs in both directions, {counts['compatible']} compatible and "
            f"{counts['incompatible']} not; {counts['instances']} instances checked, of which {counts['known']} fail "
            "by Confluent's known differences")
