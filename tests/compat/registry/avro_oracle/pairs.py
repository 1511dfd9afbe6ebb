"""Generates pairs of valid Avro schemas: a random one, and that one after a few random changes.

A schema is a graph of `Type`s, in which named types are shared and may be recursive. Each text
spells its names and primitives at random.
"""

import copy
import itertools
import json
import random
from dataclasses import dataclass, field

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
NAMED_KINDS = ["record", "enum", "fixed"]
SYMBOLS = ["A", "B", "C", "D", "E"]
DEFAULTS = {
    "null": None, "boolean": True, "int": 1, "long": 2**40, "float": 1.5, "double": 2.0,
    "bytes": "\u00ff", "string": "text", "array": [], "map": {}, "fixed": "ab", "enum": "A",
}
ATTRIBUTES = {
    "int": [{"logicalType": "date"}, {"logicalType": "time-millis"}],
    "long": [{"logicalType": "timestamp-millis"}, {"logicalType": "timestamp-micros"}],
    "bytes": [{"logicalType": "decimal", "precision": p, "scale": s} for p, s in [(4, 0), (9, 0), (9, 2)]],
    "string": [{"logicalType": "uuid"}, {"avro.java.string": "String"}],
    "record": [{"doc": "An example."}, {"connect.parameters": {"b": 1.0, "a": None}}],
}


@dataclass(eq=False)
class Type:
    kind: str
    name: str = ""
    namespace: str = ""
    aliases: list = field(default_factory=list)
    attributes: dict = field(default_factory=dict)
    # The fields of a record, the branches of a union, or the one type in an array or map.
    members: list = field(default_factory=list)
    symbols: list = field(default_factory=list)
    has_default: bool = False
    size: int = 2

    def label(self):
        return ".".join(filter(None, [self.namespace, self.name])) or self.kind


@dataclass(eq=False)
class Member:
    type: Type
    name: str
    aliases: list = field(default_factory=list)
    has_default: bool = False


def generate_pair(seed):
    """Returns the texts of a reader and a writer."""
    generator = Generator(seed)
    original = generator.new_member(depth=0)
    changed = copy.deepcopy(original)
    for _ in range(generator.random.choice([1, 1, 2, 3, 5])):
        generator.change(changed)

    texts = [json.dumps(generator.spell(root.type, "", set())) for root in (changed, original)]
    return tuple(texts if generator.chance(0.6) else reversed(texts))


def reachable_members(root):
    members, seen = [root], set()
    for member in members:
        if member.type not in seen:
            seen.add(member.type)
            members.extend(member.type.members)
    return members


def union_branches(union):
    """Returns the branches that Avro allows: no unions, and each label once."""
    branches = {m.type.label(): m.type for m in union.members if m.type.kind != "union"}
    return list(branches.values())


class Generator:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.numbers = itertools.count()
        self.namespaces = self.random.choice([[""], ["a"], ["a", "a.b", "c"]])
        # The named types that a new member may share.
        self.named = []
        self.labels = set()

    def chance(self, probability):
        return self.random.random() < probability

    def new_member(self, depth):
        return Member(self.new_type(depth), f"f{next(self.numbers)}", has_default=self.chance(0.5))

    def new_type(self, depth):
        if self.named and self.chance(0.2):
            return self.random.choice(self.named)

        kinds = ["record"] * 3 + ["union"] * 2 + ["array", "map", "enum", "fixed"]
        is_leaf = self.chance([0.05, 0.3, 0.5, 0.7, 1][depth])
        new = Type(self.random.choice(PRIMITIVES if is_leaf else kinds))
        if self.chance(0.3):
            new.attributes = self.random.choice(ATTRIBUTES.get(new.kind, [{"custom": [1, "x"]}]))
        if new.kind in NAMED_KINDS:
            self.rename(new)
            self.named.append(new)
        if new.kind == "enum":
            new.symbols = self.random.sample(SYMBOLS, self.random.randint(1, 4))
            new.has_default = self.chance(0.3)

        counts = {"record": self.random.randint(0, 4), "union": self.random.randint(1, 4), "array": 1, "map": 1}
        new.members = [self.new_member(depth + 1) for _ in range(counts.get(new.kind, 0))]
        return new

    def rename(self, named):
        """Gives a type an unused full name. Its last part may be that of another type."""
        named.namespace = self.random.choice(self.namespaces)
        if not named.name or self.chance(0.5):
            named.name = self.random.choice(["N", "M", "K"])
        if named.label() in self.labels:
            named.name += str(next(self.numbers))
        self.labels.add(named.label())

    def change(self, root):
        members = reachable_members(root)
        self.named = [member.type for member in members if member.type.name]
        member = self.random.choice(members)
        changes = [self.replace_type, self.wrap_in_union, self.rename_field]
        if member.type.kind in PRIMITIVES:
            changes += [self.change_primitive] * 3
        if member.type.kind in ATTRIBUTES:
            changes += [self.change_attributes] * 2
        if member.type.name:
            changes += [self.rename_type] * 2
        if member.type.kind in ("record", "union"):
            changes += [self.add_member, self.add_member, self.remove_member, self.shuffle_members]
        if member.type.kind in ("enum", "fixed"):
            changes += [self.change_content] * 3
        self.random.choice(changes)(member)

    def replace_type(self, member):
        member.type = self.new_type(depth=2)

    def wrap_in_union(self, member):
        member.type = Type("union", members=[self.new_member(depth=3), Member(member.type, "")])

    def rename_field(self, member):
        if self.chance(0.6):
            member.aliases.append(member.name)
        if self.chance(0.9):
            member.name = f"f{next(self.numbers)}"

    def change_primitive(self, member):
        member.type = Type(self.random.choice(PRIMITIVES))

    def change_attributes(self, member):
        member.type.attributes = self.random.choice(ATTRIBUTES[member.type.kind])

    def rename_type(self, member):
        if self.chance(0.6):
            member.type.aliases.append(self.random.choice([member.type.label(), member.type.name]))
        self.rename(member.type)

    def add_member(self, member):
        member.type.members.append(self.new_member(depth=2))

    def remove_member(self, member):
        members = member.type.members
        if members:
            members.remove(self.random.choice(members))

    def shuffle_members(self, member):
        self.random.shuffle(member.type.members)

    def change_content(self, member):
        member.type.size = self.random.randint(1, 3)
        member.type.symbols = self.random.sample(SYMBOLS, self.random.randint(1, 5))
        member.type.has_default = self.chance(0.3)

    def spell(self, avro_type, namespace, defined):
        """Returns the JSON of a type within a namespace. `defined` has the names so far."""
        kind = avro_type.kind
        if avro_type in defined:
            is_short = avro_type.namespace == namespace and self.chance(0.5)
            return avro_type.name if is_short else avro_type.label()
        if kind == "union":
            return [self.spell(branch, namespace, defined) for branch in union_branches(avro_type)]
        if kind in PRIMITIVES and not avro_type.attributes and self.chance(0.8):
            return kind

        spelled = {"type": kind, **avro_type.attributes}
        if avro_type.name:
            defined.add(avro_type)
            spelled.update(self.spell_name(avro_type, namespace))
        if kind == "record":
            spelled["fields"] = [self.spell_field(m, avro_type.namespace, defined) for m in avro_type.members]
        elif kind in ("array", "map"):
            inner = self.spell(avro_type.members[0].type, namespace, defined)
            spelled["items" if kind == "array" else "values"] = inner
        elif kind == "fixed":
            spelled["size"] = avro_type.size
        elif kind == "enum":
            spelled["symbols"] = avro_type.symbols
            if avro_type.has_default:
                spelled["default"] = avro_type.symbols[0]
        return spelled

    def spell_name(self, named, namespace):
        spellings = [{"name": named.label()}, {"name": named.name, "namespace": named.namespace}]
        if named.namespace == namespace:
            spellings.append({"name": named.name})
        if named.namespace:
            spellings.append({"name": named.label(), "namespace": "ignored"})
        aliases = {"aliases": named.aliases} if named.aliases or self.chance(0.1) else {}
        return {**self.random.choice(spellings), **aliases}

    def spell_field(self, member, namespace, defined):
        spelled = {"name": member.name, "type": self.spell(member.type, namespace, defined)}
        if member.aliases:
            spelled["aliases"] = member.aliases
        if self.chance(0.1):
            spelled["order"] = self.random.choice(["ascending", "descending", "ignore"])

        choices = union_branches(member.type) if member.type.kind == "union" else [member.type]
        defaults = [DEFAULTS[choice.kind] for choice in choices if choice.kind in DEFAULTS]
        if member.has_default and defaults:
            spelled["default"] = None if self.chance(0.1) else self.random.choice(defaults)
        return spelled
