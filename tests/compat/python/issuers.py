"""What a company has before it gets a broker: a certificate authority, and an issuer of OAuth tokens."""

import base64
import json
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from clients import run

AUDIENCE = "kafka"


class Authority:
    """Its files are in `folder`, and start with its name."""

    def __init__(self, folder, name):
        os.makedirs(folder, exist_ok=True)
        self.stem = f"{folder}/{name}"
        self.pem = f"{self.stem}.pem"
        run([*self.request(self.stem, name), "-x509", "-days", "2", "-out", self.pem])

    @staticmethod
    def request(stem, name):
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{stem}.key"]
        return ["openssl", "req", *key, "-subj", f"/O=Example/CN={name}"]

    def issue(self, name, password, days=1):
        """Makes STEM.key and STEM.pem, and STEM.p12 with both under the password. Gives the stem."""
        stem = f"{self.stem}-{name}-{days}"
        with open(f"{stem}.ext", "w") as file:
            file.write("subjectAltName=IP:127.0.0.1\n")
        sign = ["openssl", "x509", "-req", "-CA", self.pem, "-CAkey", f"{self.stem}.key", "-days", str(days)]
        run([*sign, "-extfile", f"{stem}.ext", "-out", f"{stem}.pem"], input=run(self.request(stem, name)))
        export = ["openssl", "pkcs12", "-export", "-in", f"{stem}.pem", "-inkey", f"{stem}.key"]
        run([*export, "-passout", "stdin", "-out", f"{stem}.p12"], input=password.encode())
        return stem


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class TokenIssuer:
    """Serves a key set, and tokens for client credentials. Each client id is a user, and all have the same secret."""

    def __init__(self, folder, secret):
        self.key, self.secret, self.issued = f"{folder}/issuer.key", secret, []
        run(["openssl", "genrsa", "-out", self.key, "2048"])
        modulus = run(["openssl", "rsa", "-in", self.key, "-noout", "-modulus"]).decode().strip().split("=")[1]
        key = {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "one", "e": "AQAB", "n": encoded(bytes.fromhex(modulus))}
        issuer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                self.answer(200, {"keys": [key]})

            def do_POST(self):
                self.rfile.read(int(self.headers["Content-Length"]))
                self.answer(*issuer.grant(self.headers["Authorization"]))

            def answer(self, status, document):
                body = json.dumps(document).encode()
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                """Requests are not worth a line each."""

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def grant(self, authorization):
        user, _, secret = base64.b64decode(authorization.split()[1]).decode().partition(":")
        if secret != self.secret:
            return 401, {"error": "invalid_client"}
        return 200, {"access_token": self.token(user), "token_type": "Bearer", "expires_in": 600}

    def token(self, user, **changed):
        now = int(time.time())
        claims = {"iss": self.url, "aud": AUDIENCE, "sub": user, "iat": now, "exp": now + 600, **changed}
        parts = [{"alg": "RS256", "typ": "JWT", "kid": "one"}, claims]
        signed = ".".join(encoded(json.dumps(part).encode()) for part in parts)
        signature = run(["openssl", "dgst", "-sha256", "-sign", self.key], input=signed.encode())
        self.issued.append(f"{signed}.{encoded(signature)}")
        return self.issued[-1]
