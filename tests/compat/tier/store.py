"""An S3 server on loopback: SeaweedFS, with one bucket and random keys. It needs only Python's own library.

with Store(folder, first_port) as store:
    ...  # store.endpoint, store.bucket, store.key_file
"""

import hashlib
import hmac
import http.client
import json
import os
import re
import secrets
import shutil
import subprocess
import time
from pathlib import Path
from urllib.parse import quote, urlencode

READY_SECONDS = 120
REGION = "us-east-1"


def listening_hosts(process: subprocess.Popen) -> set[str]:
    sockets = subprocess.run(["ss", "-Hltunp"], capture_output=True, text=True, check=True).stdout.splitlines()
    return {line.split()[4].rpartition(":")[0] for line in sockets if f"pid={process.pid}," in line}


class Store:
    """One process with eight ports from `port` on. `folder` is emptied. The variable WEED names the program."""

    bucket = "records"
    name = "SeaweedFS"
    # The words with which corelog reports that the process is down.
    outage = "is unreachable"
    key_file_name = "credentials"

    def __init__(self, folder, port):
        self.folder, self.port = Path(folder).absolute(), port
        self.endpoint = f"http://127.0.0.1:{port}"
        # Requests to this endpoint arrive at `relay_port`, where a test may run its own proxy.
        self.relay_port = port + 8
        self.relayed_endpoint = f"http://127.0.0.1:{self.relay_port}"
        self.node_settings, self.restore_flags = [], []
        self.process = None
        shutil.rmtree(self.folder, ignore_errors=True)
        (self.folder / "data").mkdir(parents=True)
        self.key_id, self.secret = secrets.token_hex(10).upper(), secrets.token_hex(16)
        # An administrator's upload would create a missing bucket, so the broker gets other keys.
        self.admin_keys = ("admin", secrets.token_hex(16))
        identities = [
            {"name": name, "credentials": [{"accessKey": key_id, "secretKey": secret}], "actions": actions}
            for name, (key_id, secret), actions in [
                ("admin", self.admin_keys, ["Admin"]),
                ("broker", (self.key_id, self.secret), ["Read", "Write", "List"]),
            ]
        ]
        (self.folder / "s3.json").write_text(json.dumps({"identities": identities}))
        self.key_file = self.folder / self.key_file_name
        self.write_key_file(self.key_id, self.secret)

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.kill()

    def write_key_file(self, key_id, secret):
        self.key_file.write_text(f"[default]\naws_access_key_id = {key_id}\naws_secret_access_key = {secret}\n")

    def command(self):
        ports = [f"{part}.port{kind}" for part in ["s3", "master", "volume", "filer"] for kind in ["", ".grpc"]]
        options = {
            "dir": "data",
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            **{name: port for port, name in enumerate(ports, self.port)},
            "s3": "true",
            "s3.config": "s3.json",
            "s3.port.iceberg": 0,
            "s3.localSocket": "s3.sock",
            "filer.localSocket": "filer.sock",
            "master.telemetry": "false",
            # A master without peers waits for no election.
            "master.peers": "none",
            "master.volumeSizeLimitMB": 1024,
            "volume.max": 100,
            "volume.minFreeSpace": "256MiB",
        }
        flags = [f"-{name}={value}" for name, value in options.items()]
        return [os.environ.get("WEED", "weed"), "-logtostderr=true", "server", *flags]

    def variables(self) -> dict[str, str]:
        return {}

    def start(self):
        """Starts the process, also after a kill, and waits until the bucket stores objects."""
        # With its old Raft state, the master would wait 15 s for an election. The volumes report themselves again.
        shutil.rmtree(self.folder / "data" / f"m{self.port + 2}", ignore_errors=True)
        with open(self.folder / "log", "ab") as log:
            # Without the caller's variables, it finds no other keys, settings or proxies.
            environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), **self.variables()}
            self.process = subprocess.Popen(self.command(), cwd=self.folder, env=environment, stdout=log, stderr=log)
        deadline = time.monotonic() + READY_SECONDS
        while not self.is_ready():
            assert self.process.poll() is None, f"{self.name} has ended: see {self.folder}/log"
            assert time.monotonic() < deadline, f"{self.name} is not ready: see {self.folder}/log"
            time.sleep(0.2)
        hosts = listening_hosts(self.process)
        assert hosts - {"[::1]"} == {"127.0.0.1"}, f"{self.name} listens on {hosts}"

    def create_bucket(self) -> bool:
        """Creates the bucket unless it exists, and returns whether it is usable."""
        self.request("PUT", "")
        return self.request("PUT", "ready", bytes(4096))[0] == 200 and self.request("DELETE", "ready")[0] == 204

    def is_ready(self):
        try:
            return self.create_bucket()
        except (OSError, http.client.HTTPException):
            return False

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def keys(self, prefix):
        """Returns the first thousand keys that start with `prefix`."""
        status, body = self.request("GET", "", query={"list-type": 2, "prefix": prefix})
        assert status == 200, body
        return re.findall("<Key>(.*?)</Key>", body.decode())

    def request(self, method, key, body=b"", headers=None, query=None):
        """Returns the status and the body of an `exchange`."""
        response, content = self.exchange(method, key, body, headers, query)
        return response.status, content

    def exchange(
        self, method: str, key: str, body: bytes = b"", headers: dict | None = None, query: dict | None = None
    ) -> tuple[http.client.HTTPResponse, bytes]:
        """Sends a request with Signature Version 4, and returns the response and its body. The empty key is the bucket."""
        path = quote(f"/{self.bucket}/{key}".rstrip("/"))
        parameters = urlencode(sorted((query or {}).items()), quote_via=quote)
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        digest = hashlib.sha256(body).hexdigest()
        signed = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        names = ";".join(signed)
        canonical = "\n".join([method, path, parameters, *map(":".join, signed.items()), "", names, digest])
        scope = f"{now[:8]}/{REGION}/s3/aws4_request"
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
        key_id, secret = self.admin_keys
        signature = f"AWS4{secret}".encode()
        for part in [*scope.split("/"), text]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        login = f"AWS4-HMAC-SHA256 Credential={key_id}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, f"{path}?{parameters}", body, {**signed, "authorization": login, **(headers or {})})
            response = connection.getresponse()
            return response, response.read()
        finally:
            connection.close()
