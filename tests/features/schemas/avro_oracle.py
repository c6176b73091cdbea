"""Compares the registry with Avro 1.12.2 for Java on generated pairs of schemas.

Both must accept the same schemas, print the same canonical text and give the same verdict. If a pair is compatible,
Java must also read random records of the writer with the reader's schema, except in the cases of `known_exception`.
The one intended difference is `WrappedName`.
"""

from __future__ import annotations

import copy
import json
import random
import re
import subprocess
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness import programs

REQUIREMENTS: list[str] = []

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
PROMOTIONS = {"int": "long", "long": "float", "float": "double", "bytes": "string", "string": "bytes"}
NAMED = ("record", "enum", "fixed")
NAMESPACES = ["a", "a", "a.b", "ü_1"]
LOGICAL_TYPES = {
    "int": [{"logicalType": "date"}, {"logicalType": "time-millis"}],
    "long": [{"logicalType": "timestamp-millis"}, {"logicalType": "unknown"}],
    "string": [{"logicalType": "uuid"}],
    "bytes": [{"logicalType": "decimal", "precision": 9, "scale": scale} for scale in (0, 2, 10)],
    "fixed": [{"logicalType": "decimal", "precision": 2}],
}
# A string "#1.50" becomes the number 1.50 in the text, which keeps spellings that Python would change.
NUMBERS = ["#1", "#-0", "#-0.0", "#1.50", "#1e2", "#1E7", "#0.001", "#0.00012", "#123456789.125", "#5e-324", "#1e300"]
PROPERTY_VALUES = [*NUMBERS, None, True, "", 'é"\\/\n\x1f\x7f😀', 1 << 40, ["#2.50", {}], {"z": "#1e-7", "a": None}]
JUNK = [None, True, -1, "#1.0", 1 << 31, 1 << 64, "", "1x", "a-b", "a..b", "int", "NaN", "ignore", [], ["A", "A"]]
JUNK_KEYS = ["type", "name", "namespace", "doc", "aliases", "default", "order", "size", "symbols", "items", "custom"]


@dataclass(eq=False)
class Type:
    """A type. Named types are shared by their uses, so a mutation affects all of them."""

    kind: str
    name: str = ""
    namespace: str = ""
    aliases: list[str] = field(default_factory=list)
    # The items of an array, the values of a map, or the branches of a union.
    children: list[Type] = field(default_factory=list)
    fields: list[Field] = field(default_factory=list)
    symbols: list[str] = field(default_factory=list)
    attributes: dict[str, Any] = field(default_factory=dict)

    @property
    def label(self) -> str:
        return f"{self.namespace}.{self.name}".lstrip(".") or self.kind


@dataclass(eq=False)
class Field:
    name: str
    type: Type
    has_default: bool
    attributes: dict[str, Any]


def reachable(root: Type) -> list[Type]:
    found = [root]
    for current in found:
        for child in current.children + [it.type for it in current.fields]:
            if child not in found:
                found.append(child)
    return found


def union(branches: list[Type]) -> Type:
    flat = [it for branch in branches for it in (branch.children if branch.kind == "union" else [branch])]
    return Type("union", children=list({it.label: it for it in flat}.values()))


class Generator:
    """Generates and mutates types. Every cycle passes through a collection or a nullable union, so values exist."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.has_namespaces = rng.random() < 0.7
        self.named: list[Type] = []
        self.count = 0

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def fresh(self, prefix: str) -> str:
        self.count += 1
        return f"{prefix}{self.count}"

    def attributes(self) -> dict[str, Any]:
        found = {key: self.rng.choice(PROPERTY_VALUES) for key in ("z", "connect.name") if self.chance(0.1)}
        return found | ({"doc": self.rng.choice(["", "Größe\t"])} if self.chance(0.1) else {})

    def type(self, depth: int, kind: str = "") -> Type:
        nested = ["record"] * 3 + ["union"] * 4 + ["array", "map"] if depth > 0 else []
        kind = kind or self.rng.choice([*PRIMITIVES, "enum", "enum", "fixed", "use", "use", *nested])
        if kind == "use":
            return self.use()
        if kind == "union":
            return union([self.type(depth - 1) for _ in range(self.rng.randint(1, 4))])
        result = Type(kind, attributes=self.attributes())
        if kind in LOGICAL_TYPES and self.chance(0.3):
            result.attributes |= self.rng.choice(LOGICAL_TYPES[kind])
        if kind in NAMED:
            result.name = self.fresh("T")
            result.namespace = self.rng.choice(NAMESPACES) if self.has_namespaces else ""
            self.named.append(result)
        if kind in ("array", "map"):
            result.children = [self.type(depth - 1)]
        elif kind == "record":
            result.fields = [self.field(depth - 1) for _ in range(self.rng.randint(0, 4))]
        elif kind == "enum":
            result.symbols = self.rng.sample("ABCDE", self.rng.randint(1, 4))
            if self.chance(0.3):
                result.attributes["default"] = result.symbols[0]
        elif kind == "fixed":
            result.attributes["size"] = self.rng.randint(0, 3)
        return result

    def use(self) -> Type:
        """Another use of a named type, which may be one that encloses it."""
        if not self.named:
            return Type("int")
        target = self.rng.choice(self.named)
        if target.kind != "record":
            return target
        if self.chance(0.6):
            return union([Type("null"), target])
        return Type(self.rng.choice(["array", "map"]), children=[target])

    def field(self, depth: int) -> Field:
        attributes = self.attributes()
        if self.chance(0.1):
            attributes["order"] = self.rng.choice(["ascending", "descending", "IGNORE"])
        return Field(self.fresh("f"), self.type(depth), self.chance(0.5), attributes)

    def changed(self, old: Type) -> Type:
        """A type to put in the place of `old`."""
        if old.kind in PROMOTIONS and self.chance(0.5):
            return Type(PROMOTIONS[old.kind])
        if old.kind in NAMED and self.chance(0.3):
            twin = copy.copy(old)
            twin.name, twin.aliases = self.fresh("T"), [old.label] if self.chance(0.5) else []
            twin.fields, twin.symbols, twin.attributes = old.fields[1:], list(old.symbols), dict(old.attributes)
            return self.rng.choice([twin, union([twin, old]), union([old, twin])])
        if self.chance(0.5):
            return union(self.rng.sample([old, self.type(1)], 2))
        return self.type(1)

    def mutate(self, root: Type) -> None:
        types = reachable(root)
        self.named = [it for it in types if it.kind in NAMED]
        target = self.rng.choice([it for it in types if it.kind not in PRIMITIVES] or types)
        if target.kind in NAMED and self.chance(0.25):
            self.rename(target)
        elif target.kind == "record":
            self.mutate_fields(target.fields)
        elif target.kind == "enum":
            target.symbols = self.rng.sample("ABCDE", self.rng.randint(1, 5))
            target.attributes = {"default": target.symbols[-1]} if self.chance(0.3) else {}
        elif target.kind == "fixed":
            target.attributes["size"] = self.rng.randint(0, 3)
        elif target.kind == "union":
            kept = [it for it in target.children if it.kind == "null" or self.chance(0.6)]
            branches = kept + [self.type(1) for _ in range(self.rng.randint(0 if kept else 1, 1))]
            target.children = union(self.rng.sample(branches, len(branches))).children
        elif target.children:
            target.children = [self.changed(target.children[0])]

    def rename(self, target: Type) -> None:
        if self.chance(0.5):
            target.aliases = [self.fresh("Old"), self.rng.choice([target.label, target.name])]
        if self.has_namespaces and self.chance(0.4):
            target.namespace = self.rng.choice(NAMESPACES)
        else:
            target.name = self.fresh("T")

    def mutate_fields(self, fields: list[Field]) -> None:
        action = self.rng.choice(["add", "remove", "shuffle", "rename", "type", "type"]) if fields else "add"
        if action == "add":
            fields.insert(self.rng.randint(0, len(fields)), self.field(1))
            return
        chosen = self.rng.choice(fields)
        if action == "remove":
            fields.remove(chosen)
        elif action == "shuffle":
            self.rng.shuffle(fields)
        elif action == "type":
            chosen.type = self.changed(chosen.type)
        else:
            if self.chance(0.6):
                chosen.attributes["aliases"] = [chosen.name, self.rng.choice([*fields, *[chosen] * 5]).name]
            chosen.name = self.fresh("f")


class WrappedName(dict):
    """A reference spelled {"type": NAME}. Java rejects it, but Avro 1.12.1 and the registry read it as the name."""


def unwrapped(tree: Any) -> Any:
    if isinstance(tree, WrappedName):
        return tree["type"]
    if isinstance(tree, dict):
        return {key: unwrapped(it) for key, it in tree.items()}
    return [unwrapped(it) for it in tree] if isinstance(tree, list) else tree


class Renderer:
    """Writes a type as JSON, in one of the many ways to spell it."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.defined: list[Type] = []
        self.objects: list[dict[str, Any]] = []
        self.has_later_default = False

    def object(self, members: dict[str, Any]) -> dict[str, Any]:
        self.objects.append(dict(self.rng.sample(list(members.items()), len(members))))
        return self.objects[-1]

    def type(self, it: Type, namespace: str) -> Any:
        if it.kind == "union":
            return [self.type(branch, namespace) for branch in it.children]
        is_short = self.rng.random() < 0.7
        if it in self.defined:
            name = it.name if it.namespace == namespace and is_short else it.label
            return name if self.rng.random() < 0.9 else WrappedName(type=name)
        if it.kind in PRIMITIVES and not it.attributes and is_short:
            return it.kind

        members = {"type": it.kind, **it.attributes}
        if it.kind in NAMED:
            self.defined.append(it)
            members["name"] = it.name if is_short else it.label
            if is_short and (it.namespace != namespace or self.rng.random() < 0.3):
                members["namespace"] = it.namespace
            if it.aliases:
                members["aliases"] = it.aliases
        if it.kind == "record":
            members["fields"] = [self.field(each, it.namespace) for each in it.fields]
        elif it.kind == "enum":
            members["symbols"] = it.symbols
        elif it.children:
            members["items" if it.kind == "array" else "values"] = self.type(it.children[0], namespace)
        return self.object(members)

    def field(self, it: Field, namespace: str) -> dict[str, Any]:
        members = {"name": it.name, "type": self.type(it.type, namespace), **it.attributes}
        if it.has_default and it.type.kind in ("float", "double") and self.rng.random() < 0.2:
            members["default"] = self.rng.choice(["NaN", "-Infinity", "1.50"])
        elif it.has_default:
            first, *others = it.type.children if it.type.kind == "union" else [it.type]
            branch = self.rng.choice(others) if others and self.rng.random() < 0.1 else first
            if self.can_have_default(branch) and (branch is first or branch.kind not in ("record", "map")):
                members["default"] = self.default(branch)
                self.has_later_default |= branch is not first
        return self.object(members)

    def can_have_default(self, it: Type) -> bool:
        """Java rejects the default of a record whose definition has not ended, so recursive records get none."""
        return not any(each.type.kind in ("union", "record") or it in reachable(each.type) for each in it.fields)

    def default(self, it: Type) -> Any:
        if it.kind == "record":
            return {each.name: self.default(each.type) for each in it.fields}
        if it.kind in ("float", "double"):
            return self.rng.choice(NUMBERS)
        if it.kind == "enum":
            return self.rng.choice(it.symbols)
        if it.kind == "fixed":
            return "ÿ" * it.attributes["size"]
        simple = {"null": None, "boolean": True, "int": -7, "long": 1 << 40, "bytes": "\0", "string": "é"}
        return (simple | {"array": [], "map": {}})[it.kind]


@dataclass
class Schema:
    root: Type
    text: str
    java_text: str
    # Whether a member was replaced or removed, to compare the parsers on bad input.
    is_damaged: bool
    # Whether the default of a union is a value of another branch than the first.
    has_later_default: bool


def render(root: Type, rng: random.Random) -> Schema:
    renderer = Renderer(rng)
    tree = renderer.type(root, "")
    is_damaged = bool(renderer.objects) and rng.random() < 0.08
    if is_damaged:
        victim = rng.choice(renderer.objects)
        if rng.random() < 0.2:
            del victim[rng.choice(list(victim))]
        else:
            victim[rng.choice([*victim, *JUNK_KEYS])] = rng.choice(JUNK)
    style = {"ensure_ascii": rng.random() < 0.5, "indent": rng.choice([None, None, 1])}
    text, java_text = (re.sub(r'"#([^"]*)"', r"\1", json.dumps(it, **style)) for it in (tree, unwrapped(tree)))
    return Schema(root, text, java_text, is_damaged, renderer.has_later_default)


@dataclass
class Pair:
    reader: Schema
    writer: Schema

    @property
    def texts(self) -> tuple[str, str]:
        return self.reader.text, self.writer.text


def generate(rng: random.Random) -> Pair:
    generator = Generator(rng)
    old = generator.type(3, rng.choice(["record"] * 8 + ["union", ""]))
    new = copy.deepcopy(old)
    for _ in range(rng.choice([1, 1, 1, 2, 2, 4])):
        generator.mutate(new)
    if generator.chance(0.05):
        new = generator.changed(new)
    reader, writer = (new, old) if generator.chance(0.7) else (old, new)
    return Pair(render(reader, rng), render(writer, rng))


def class_path() -> str:
    project = Path(__file__).resolve().parent / "avro"
    build = programs.CACHE / f"avro-{programs.digest(project)}"
    with programs.locked("avro"):
        if not (build / "classpath").exists():
            goals = ["compile", "dependency:build-classpath", f"-Dmdep.outputFile={build}/classpath.new"]
            programs.loud("mvn", "-q", "-B", "-f", str(project / "pom.xml"), f"-Dottla.build={build}", *goals)
            (build / "classpath.new").rename(build / "classpath")
    return f"{build}/classes:{(build / 'classpath').read_text().strip()}"


def ask_java(pairs: list[Pair]) -> list[dict[str, Any]]:
    command = ["java", *programs.QUICK_JVM, "-cp", class_path(), "AvroOracle"]
    # A damaged schema may have no values, such as an enum without symbols.
    requests = [
        [it.reader.java_text, it.writer.java_text, not (it.reader.is_damaged or it.writer.is_damaged)] for it in pairs
    ]
    lines = "".join(json.dumps(request) + "\n" for request in requests)
    output = subprocess.run(command, input=lines.encode(), stdout=subprocess.PIPE, check=True).stdout
    return [json.loads(line) for line in output.splitlines()]


def known_exception(pair: Pair, error: str) -> str | None:
    """Why Java's reader fails on a pair that Java's own checker calls compatible, if the reason is known."""
    readers, writers = reachable(pair.reader.root), reachable(pair.writer.root)
    named = [it for it in readers if it.kind in NAMED]
    branches = [branch for it in readers if it.kind == "union" for branch in it.children]
    is_mismatch = "Found " in error

    # In a union, the reader matches an enum or a fixed type by its full name, and the checker by its simple name.
    moved = [it for it in branches for old in writers if it.name == old.name and it.namespace != old.namespace]
    if is_mismatch and any(it.kind != "record" and it.name in error for it in moved):
        return "union branch in another namespace"
    # The reader applies an alias to the whole schema, even where it still has a type of the old name.
    if any(other.label in it.aliases for it in named for other in named if other is not it):
        return "alias of a type that still exists"
    for record in named:
        names = [it.name for it in record.fields]
        aliases = [(it.name, alias) for it in record.fields for alias in set(it.attributes.get("aliases", []))]
        claims = names + [alias for name, alias in aliases if alias != name]
        if len(set(claims)) < len(claims):
            return "two fields claim one name"
        # The reader applies the aliases of fields only to a record with the same full name.
        is_moved = any(old.name == record.name and old.namespace != record.namespace for old in writers)
        if aliases and is_moved and "missing required field" in error:
            return "field alias in another namespace"
        # The reader renames the fields of the writer's records, but not the members of their defaults.
        if aliases and "Invalid default for field" in error:
            return "renamed field in a record's default"
    # The parser accepts a default of any branch, but the reader takes the first record, enum, array or map.
    if pair.reader.has_later_default and not is_mismatch:
        return "default of a later union branch"
    # The reader checks a collection's length against the size of its own items, which a promotion makes larger.
    if "Collection claims" in error:
        return "collection of promoted items"
    return None


def check(registry: Any, pairs: int, seed: int) -> str:
    """Raises AssertionError at the first difference, and returns a summary otherwise."""
    rng = random.Random(seed)
    generated = [generate(rng) for _ in range(pairs)]
    counts: Counter[str] = Counter()
    exceptions: Counter[str] = Counter()
    for pair, java in zip(generated, ask_java(generated), strict=True):
        for role, text in zip(("reader", "writer"), pair.texts, strict=True):
            try:
                ours = registry.canonical("AVRO", text)
            except ValueError as error:
                assert java[role] is None, f"only Java accepts {text}\n{error}"
            else:
                assert ours == java[role], f"the canonical text of {text}\nours: {ours}\nJava: {java[role]}"
        if "compatible" not in java:
            counts["invalid"] += 1
            continue

        context = f"reader: {java['reader']}\nwriter: {java['writer']}"
        messages = registry.verdict("AVRO", *pair.texts)
        assert java["compatible"] == (not messages), f"Java's verdict is the opposite of {messages}\n{context}"
        counts["incompatible" if messages else "compatible"] += 1
        if error := java.get("read_error"):
            exception = known_exception(pair, error)
            assert exception, f"the pair is compatible, but reading fails: {error}\n{context}"
            exceptions[exception] += 1
    return (
        f"Avro: {pairs} pairs as in Java: {counts['compatible']} compatible, {counts['incompatible']} incompatible, "
        f"{counts['invalid']} invalid; compatible but unreadable: {dict(exceptions) or 'none'}"
    )
