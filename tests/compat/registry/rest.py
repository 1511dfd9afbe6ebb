"""Plain requests to a registry, and schemas to register."""

import http.client
import json
import time
from typing import NamedTuple
from urllib.parse import quote

WAIT_SECONDS = 60
MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"
NO_SUBJECT, NO_VERSION, NO_SCHEMA, SUBJECT_IS_SOFT_DELETED, VERSION_IS_SOFT_DELETED = 40401, 40402, 40403, 40404, 40406
SUBJECT_IS_NOT_SOFT_DELETED, VERSION_IS_NOT_SOFT_DELETED = 40405, 40407
INCOMPATIBLE, NOT_PERMITTED, STORE_FAILED = 409, 42205, 50001


def until(description, condition):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(0.1)
    return result


def numbered_schema(number):
    """Returns an Avro schema that differs from, and is compatible with, that of any other number. It is spelled as the registry stores it."""
    fields = [{"name": f"field_{number}", "type": "long", "default": 0}]
    return json.dumps({"type": "record", "name": "Event", "fields": fields}, separators=(",", ":"))


def subject_path(subject):
    return f"/subjects/{quote(subject, safe='')}"


class Response(NamedTuple):
    """`code` is 200 or the error code. `is_retried` means that an earlier attempt may have taken effect."""

    request: str
    code: int
    body: object
    is_retried: bool = False

    def expect(self, *codes):
        assert self.code in codes, f"{self.request} gave {self.code} {json.dumps(self.body)}, and not one of {codes}"
        return self.body


class Registry:
    """A connection to one node's registry, for one thread."""

    def __init__(self, port):
        self.url = f"http://127.0.0.1:{port}"
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)

    def attempt(self, method, path, body=None):
        """Sends a request once. A failed connection counts as STORE_FAILED, because the outcome is unknown too."""
        text = None if body is None else json.dumps(body)
        request = f"{method} {self.url}{path} {text or ''}"
        try:
            self.connection.request(method, path, text and text.encode(), {"Content-Type": MEDIA_TYPE})
            response = self.connection.getresponse()
            content = json.loads(response.read())
        except (ConnectionError, http.client.HTTPException) as error:
            self.connection.close()
            return Response(request, STORE_FAILED, repr(error))

        if response.status == 200:
            return Response(request, 200, content)
        is_well_formed = str(content.get("error_code"))[:3] == str(response.status) and content.get("message")
        assert is_well_formed, f"{request} gave the status {response.status} with {content}"
        return Response(request, content["error_code"], content)

    def send(self, method, path, body=None):
        """Repeats a request until its outcome is known."""
        deadline, is_retried = time.monotonic() + WAIT_SECONDS, False
        while (response := self.attempt(method, path, body)).code == STORE_FAILED:
            assert time.monotonic() < deadline, f"{response.request} still gives {response.body} after {WAIT_SECONDS} s"
            is_retried = True
            time.sleep(0.1)
        return response._replace(is_retried=is_retried)

    def get(self, path):
        return self.send("GET", path).expect(200)

    def try_register(self, subject, schema, **fields):
        return self.send("POST", f"{subject_path(subject)}/versions", {"schema": schema, **fields})

    def register(self, subject, schema, **fields):
        """Returns the id."""
        return self.try_register(subject, schema, **fields).expect(200)["id"]

    def look_up(self, subject, schema, **fields):
        return self.send("POST", subject_path(subject), {"schema": schema, **fields})

    def schema_of(self, schema_id):
        """Returns the text, or None if the id is unknown."""
        return self.send("GET", f"/schemas/ids/{schema_id}").expect(200, NO_SCHEMA).get("schema")

    def contents(self):
        """Returns all subjects and versions, with and without the soft-deleted ones, as responses by path."""
        responses = {path: self.get(path) for path in ["/subjects", "/subjects?deleted=true", "/config"]}
        for path in map(subject_path, responses["/subjects"]):
            responses[f"{path}/versions"] = self.get(f"{path}/versions")
        for path in map(subject_path, responses["/subjects?deleted=true"]):
            versions = responses[f"{path}/versions?deleted=true"] = self.get(f"{path}/versions?deleted=true")
            for version in versions:
                responses[f"{path}/versions/{version}"] = self.get(f"{path}/versions/{version}?deleted=true")
        return responses


def assert_same(description, expected, actual):
    """Compares two dictionaries, and shows the first differences."""
    keys = [key for key in expected | actual if expected.get(key) != actual.get(key)]
    differences = [f"{key}: expected {expected.get(key)}, got {actual.get(key)}" for key in keys[:5]]
    assert not keys, "\n".join([f"{description}: {len(keys)} differences", *differences])
