"""MinIO on loopback, behind nginx with TLS. Its bucket has Object Lock, and it has a key for server-side encryption."""

import base64
import hashlib
import json
import os
import secrets
import subprocess
import time
from pathlib import Path

from store import READY_SECONDS, Store, listening_hosts

KMS_KEY = "records-key"
OBJECT_LOCK = (
    b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
    b"<Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
)
NGINX_CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    scgi_temp_path temp;
    uwsgi_temp_path temp;
    ssl_certificate store.crt;
    ssl_certificate_key store.key;
    proxy_set_header Host $http_host;
    {servers}
}}
"""
NGINX_SERVER = "server {{ listen 127.0.0.1:{} ssl; client_max_body_size {}; location / {{ proxy_pass http://127.0.0.1:{}; }} }}"


class MinioStore(Store):
    """The variables MINIO and NGINX name the programs. `kill` ends only MinIO, so that nginx answers 502."""

    name = "MinIO"
    outage = "has failed to serve"
    key_file_name = "credentials.json"

    def __init__(self, folder: Path, port: int) -> None:
        super().__init__(folder, port)
        self.admin_keys = (self.key_id, self.secret)
        self.kms_secret = base64.b64encode(secrets.token_bytes(32)).decode()
        self.nginx: subprocess.Popen | None = None

        self.endpoint = f"https://127.0.0.1:{port + 1}"
        self.relayed_endpoint = f"https://127.0.0.1:{port + 2}"
        self.limited_endpoint = f"https://127.0.0.1:{port + 3}"
        ca_file = self.folder / "ca.crt"
        self.node_settings = [f"tier.ca_file={ca_file}", "tier.encryption=aws:kms", f"tier.kms_key_id={KMS_KEY}"]
        self.restore_flags = ["--ca-file", str(ca_file)]

    def __exit__(self, *_: object) -> None:
        self.kill()
        if self.nginx:
            self.nginx.kill()
            self.nginx.wait()

    def write_key_file(self, key_id: str, secret: str) -> None:
        """Writes the file as MinIO's console does."""
        self.key_file.write_text(json.dumps({"url": self.endpoint, "accessKey": key_id, "secretKey": secret, "api": "s3v4"}))

    def command(self) -> list[str]:
        return [os.environ.get("MINIO", "minio"), "server", "--quiet", "--address", f"127.0.0.1:{self.port}", "data"]

    def variables(self) -> dict[str, str]:
        return {
            "MINIO_ROOT_USER": self.key_id,
            "MINIO_ROOT_PASSWORD": self.secret,
            "MINIO_KMS_SECRET_KEY": f"{KMS_KEY}:{self.kms_secret}",
            "MINIO_BROWSER": "off",
            # Otherwise it would contact its makers.
            "MINIO_UPDATE": "off",
            "MINIO_CALLHOME_ENABLE": "off",
        }

    def create_bucket(self) -> bool:
        self.request("PUT", "", headers={"x-amz-bucket-object-lock-enabled": "true"})
        checksum = base64.b64encode(hashlib.md5(OBJECT_LOCK).digest()).decode()
        return self.request("PUT", "", OBJECT_LOCK, {"content-md5": checksum}, {"object-lock": ""})[0] == 200

    def start(self) -> None:
        super().start()
        if not self.nginx:
            self.issue_certificate()
            self.start_nginx()

    def issue_certificate(self) -> None:
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        extensions = "-addext subjectAltName=DNS:localhost,IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        for line in [
            f"{request} -keyout ca.key -out ca.crt -subj /CN=authority",
            f"{request} -keyout store.key -out store.crt -subj /CN=store {extensions} -CA ca.crt -CAkey ca.key",
        ]:
            subprocess.run(line.split(), cwd=self.folder, capture_output=True, check=True)

    def start_nginx(self) -> None:
        routes = [(self.port + 1, "64m", self.port), (self.port + 2, "64m", self.relay_port), (self.port + 3, "100k", self.port)]
        servers = "\n".join(NGINX_SERVER.format(*route) for route in routes)
        (self.folder / "nginx.conf").write_text(NGINX_CONFIG.format(servers=servers))
        command = [os.environ.get("NGINX", "nginx"), "-p", self.folder, "-c", "nginx.conf", "-e", "nginx.log"]
        # nginx would take the variable NGINX for a list of inherited sockets.
        self.nginx = subprocess.Popen(command, env={"PATH": os.environ["PATH"]})

        deadline = time.monotonic() + READY_SECONDS
        while not (hosts := listening_hosts(self.nginx)):
            assert self.nginx.poll() is None and time.monotonic() < deadline, f"nginx is not ready: see {self.folder}/nginx.log"
            time.sleep(0.1)
        assert hosts == {"127.0.0.1"}, f"nginx listens on {hosts}"

    def is_encrypted_and_locked(self, key: str) -> bool:
        response, _ = self.exchange("HEAD", key)
        kms_key = response.getheader("x-amz-server-side-encryption-aws-kms-key-id", "")
        return KMS_KEY in kms_key and response.getheader("x-amz-object-lock-mode") == "GOVERNANCE"
