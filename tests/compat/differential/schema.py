"""Encodes requests and decodes responses by the JSON schemas inside Kafka's own client jar.

A message is a dict with the schema's field names. Fields that a version lacks are left out when it is encoded, so one
dict serves all versions. A UUID is 16 bytes.
"""

import glob
import io
import json
import re
import struct
import zipfile
from dataclasses import dataclass

NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
ZERO_UUID = bytes(16)


def versions_of(text):
    if text == "none":
        return range(0)
    first, _, last = text.rstrip("+").partition("-")
    return range(int(first), 1 + (99 if text.endswith("+") else int(last or first)))


class Field:
    def __init__(self, spec, common):
        self.name, self.entity = spec["name"], spec.get("entityType")
        self.is_array, self.type = spec["type"].startswith("[]"), spec["type"].removeprefix("[]")
        self.versions = versions_of(spec["versions"])
        self.nullable = versions_of(spec.get("nullableVersions", "none"))
        self.tagged, self.tag = versions_of(spec.get("taggedVersions", "none")), int(spec.get("tag", -1))
        self.given = spec.get("default")
        self.fields = [Field(inner, common) for inner in spec.get("fields") or common.get(self.type, [])]

    def default(self, version):
        if (self.given == "null" or self.type == "records") and version in self.nullable:
            return None
        if self.is_array:
            return []
        if self.fields:
            return {field.name: field.default(version) for field in self.fields if version in field.versions}
        if self.type == "bool":
            return str(self.given).lower() == "true"
        if self.type in NUMBERS:
            return int(str(self.given or 0), 0)
        if self.type == "string":
            return "" if self.given in (None, "null") else self.given
        return ZERO_UUID if self.type == "uuid" else b""


def varint(number):
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    return bytes([*out, number])


def read_varint(source):
    number = shift = 0
    while (byte := source.read(1)[0]) > 127:
        number, shift = number | (byte & 127) << shift, shift + 7
    return number | byte << shift


def read_number(source, form):
    return struct.unpack(">" + form, source.read(struct.calcsize(form)))[0]


@dataclass
class Codec:
    """One version of a message."""

    version: int
    is_flexible: bool

    def length(self, count, form):
        return varint(count + 1) if self.is_flexible else struct.pack(">" + form, count)

    def read_length(self, source, form):
        return read_varint(source) - 1 if self.is_flexible else read_number(source, form)

    def write_struct(self, fields, values):
        if unknown := values.keys() - {field.name for field in fields}:
            raise KeyError(f"the schema has no {unknown}")
        out, tags = [], []
        for field in (field for field in fields if self.version in field.versions):
            value = self.write_field(field, values.get(field.name, field.default(self.version)))
            if self.version not in field.tagged:
                out.append(value)
            elif field.name in values:
                tags.append(varint(field.tag) + varint(len(value)) + value)
        return b"".join([*out, varint(len(tags)), *sorted(tags)] if self.is_flexible else out)

    def write_field(self, field, value):
        if field.is_array and value is None:
            return self.length(-1, "i")
        if field.is_array:
            return self.length(len(value), "i") + b"".join(self.write_value(field, item) for item in value)
        if field.fields and self.version in field.nullable:
            return b"\xff" if value is None else b"\x01" + self.write_value(field, value)
        return self.write_value(field, value)

    def write_value(self, field, value):
        if field.fields:
            return self.write_struct(field.fields, value)
        if field.type in NUMBERS:
            return struct.pack(">" + NUMBERS[field.type], value)
        if field.type == "uuid":
            return value
        form = "h" if field.type == "string" else "i"
        if value is None:
            return self.length(-1, form)
        value = value.encode() if field.type == "string" else value
        return self.length(len(value), form) + value

    def read_struct(self, fields, source):
        values, tagged = {}, {}
        for field in (field for field in fields if self.version in field.versions):
            if self.version in field.tagged:
                values[field.name], tagged[field.tag] = field.default(self.version), field
            else:
                values[field.name] = self.read_field(field, source)
        for _ in range(read_varint(source) if self.is_flexible else 0):
            tag = read_varint(source)
            body = io.BytesIO(source.read(read_varint(source)))
            if tag in tagged:
                values[tagged[tag].name] = self.read_field(tagged[tag], body)
        return values

    def read_field(self, field, source):
        if field.is_array:
            count = self.read_length(source, "i")
            value = None if count < 0 else [self.read_value(field, source) for _ in range(count)]
        elif field.fields and self.version in field.nullable and read_number(source, "b") < 0:
            value = None
        else:
            value = self.read_value(field, source)
        if value is None and self.version not in field.nullable:
            raise ValueError(f"{field.name} is null, which version {self.version} does not allow")
        return value

    def read_value(self, field, source):
        if field.fields:
            return self.read_struct(field.fields, source)
        if field.type in NUMBERS:
            return read_number(source, NUMBERS[field.type])
        if field.type == "uuid":
            return source.read(16)
        count = self.read_length(source, "h" if field.type == "string" else "i")
        if count < 0:
            return None
        return source.read(count).decode() if field.type == "string" else source.read(count)


def fields_of(spec):
    common = {inner["name"]: inner["fields"] for inner in spec.get("commonStructs", [])}
    return [Field(field, common) for field in spec["fields"]]


class Api:
    def __init__(self, request, response):
        self.name, self.key = request["name"].removesuffix("Request"), request["apiKey"]
        self.versions = versions_of(request["validVersions"])
        if request.get("latestVersionUnstable"):
            self.versions = self.versions[:-1]
        self.flexible = versions_of(request["flexibleVersions"])
        self.request, self.response = fields_of(request), fields_of(response)

    def encode(self, version, correlation, values):
        """A frame without its length."""
        codec = Codec(version, version in self.flexible)
        header = struct.pack(">hhih", self.key, version, correlation, 5) + b"probe" + b"\0" * codec.is_flexible
        return header + codec.write_struct(self.request, values)

    def decode(self, version, correlation, frame):
        codec, source = Codec(version, version in self.flexible), io.BytesIO(frame)
        if read_number(source, "i") != correlation:
            raise ValueError("the response is for another request")
        if self.name != "ApiVersions":
            codec.read_struct([], source)
        elif frame[4:6] == struct.pack(">h", 35):
            # UNSUPPORTED_VERSION comes in version 0 (KIP-511).
            codec = Codec(0, False)
        values = codec.read_struct(self.response, source)
        if source.read():
            raise ValueError("bytes follow the response")
        return values


def load(jars):
    """All APIs of a broker's listener, by name."""
    [path] = glob.glob(f"{jars}/kafka-clients-*.jar")
    with zipfile.ZipFile(path) as jar:

        def read(name):
            return json.loads(re.sub(r"(?m)^\s*//.*$", "", jar.read(name).decode()), strict=False)

        names = [name for name in jar.namelist() if name.endswith("Request.json")]
        pairs = [(read(name), read(name.replace("Request.json", "Response.json"))) for name in names]
    apis = [Api(*pair) for pair in pairs if "broker" in pair[0].get("listeners", []) and pair[0]["validVersions"] != "none"]
    return {api.name: api for api in sorted(apis, key=lambda api: api.key)}
