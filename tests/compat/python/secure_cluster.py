"""A cluster that is secured as the manual says, and whose listeners are set by Kafka's keys in a server.properties.

The listener USERS has the nodes' own certificates, and logins. MACHINES has a key store of another authority, and asks
for client certificates. Clients find their settings through the environment: see `logged_in`.
"""

import contextlib
import json
import os
import secrets
import shutil
import subprocess
import time

from clients import run
from issuers import AUDIENCE, Authority, TokenIssuer

from broker import READY_SECONDS
from cluster import Cluster, Node, ports_from

MODULES = "org.apache.kafka.common.security"
# Shorter than the life of a group's member, so that members log in again.
SESSION_MS = 15_000


def write(path, entries):
    with open(path, "w") as file:
        file.writelines(f"{key}={value}\n" for key, value in entries.items())
    return path


def with_tls(protocol, authority, java, librdkafka):
    """The settings of a client, for Java and for librdkafka."""
    shared = {"security.protocol": protocol}
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": authority}
    return {**shared, **trust, **java}, {**shared, "ssl.ca.location": authority, **librdkafka}


def by_password(mechanism, user, password, authority):
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    jaas = f'{MODULES}.{module} required username="{user}" password="{password}";'
    return with_tls(
        "SASL_SSL",
        authority,
        {"sasl.mechanism": mechanism, "sasl.jaas.config": jaas},
        {"sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password},
    )


def variables(files):
    java, librdkafka = files
    return {"COMPAT_JAVA_CONFIG": java, "KCAT_CONFIG": librdkafka, "CORELOG_COMMAND_CONFIG": java}


@contextlib.contextmanager
def logged_in(files):
    """Clients that start meanwhile use these files, one for Java and one for librdkafka."""
    before = {name: os.environ[name] for name in variables(files)}
    os.environ.update(variables(files))
    try:
        yield
    finally:
        os.environ.update(before)


class SecureNode(Node):
    """The eighth port is that of MACHINES."""

    def command(self):
        words = super().command()
        at = words.index("--listen-kafka")
        return words[:at] + words[at + 2 :]


class SecureCluster(Cluster):
    def __init__(self, build, port, binary, options, count, session_ms=SESSION_MS):
        self.folder, self.secrets, self.user = f"{build}/secure", [], None
        shutil.rmtree(self.folder, ignore_errors=True)
        os.makedirs(self.folder)
        self.security = f"{self.folder}/security"
        run([binary, "security", "init", "--dir", self.security])
        token = run([binary, "security", "token", "--dir", self.security]).decode().strip()
        with open(f"{self.security}/admin.password") as file:
            self.secrets += [token, file.read().strip()]
        self.admin = f"{self.security}/client.properties"
        self.company, self.store_password = Authority(self.folder, "company"), self.secret()
        self.issuer = TokenIssuer(self.folder, self.secret())
        self.plain_password = self.secret()
        os.environ["JAVA_TOOL_OPTIONS"] = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self.issuer.url}/token"
        store = self.company.issue("broker", self.store_password)
        nodes = [SecureNode(build, port, binary, options) for port in ports_from(port, count)]
        for node in nodes:
            node.join(",".join(node.name for node in nodes))
            node.options += ["--config", self.server_properties(node.port, store, session_ms)]
            node.options += ["--security-dir", self.security] if node is nodes[0] else ["--token", token]
        super().__init__(nodes, binary)

    def secret(self):
        self.secrets.append(secrets.token_hex(12))
        return self.secrets[-1]

    def server_properties(self, port, store, session_ms):
        plain = f'{MODULES}.plain.PlainLoginModule required user_listed="{self.plain_password}";'
        entries = {
            "listeners": f"USERS://127.0.0.1:{port},MACHINES://127.0.0.1:{port + 7}",
            "listener.security.protocol.map": "USERS:SASL_SSL,MACHINES:SSL",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER",
            "connections.max.reauth.ms": session_ms,
            "listener.name.users.plain.sasl.jaas.config": plain,
            "listener.name.users.oauthbearer.sasl.server.callback.handler.class": (
                f"{MODULES}.oauthbearer.OAuthBearerValidatorCallbackHandler"
            ),
            "sasl.oauthbearer.jwks.endpoint.url": f"{self.issuer.url}/keys",
            "sasl.oauthbearer.expected.issuer": self.issuer.url,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
            "listener.name.machines.ssl.keystore.location": f"{store}.p12",
            "listener.name.machines.ssl.keystore.password": self.store_password,
            "listener.name.machines.ssl.truststore.type": "PEM",
            "listener.name.machines.ssl.truststore.location": self.company.pem,
            "ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:^CN=([^,]*),O=Example$/$1/,DEFAULT",
        }
        return write(f"{self.folder}/server-{port}.properties", entries)

    @property
    def machines(self):
        return ",".join(f"127.0.0.1:{node.port + 7}" for node in self.nodes)

    def start(self):
        """After the first start, all clients are the user `compat`, with the settings that its creation has printed."""
        super().start()
        if self.user is not None:
            return
        deadline = time.monotonic() + READY_SECONDS
        health = [self.binary, "cluster", "health", "-b", self.bootstrap, "-F", self.admin]
        while (done := subprocess.run(health, capture_output=True, text=True, check=False)).returncode != 0:
            assert time.monotonic() < deadline, f"the administrator can't log in: {done.stdout}{done.stderr}"
            time.sleep(0.2)
        self.user = json.loads(self.administer("user", "create", "compat", "--format", "json"))
        self.secrets.append(self.user["password"])
        topics = [word for flag in ["--read", "--write", "--manage"] for word in (flag, "*")]
        self.administer("acl", "allow", "compat", *topics, "--group", "*", "--transactional-id", "*", "--monitor")
        for client in ["java", "librdkafka"]:
            with open(f"{self.folder}/compat.{client}", "w") as file:
                file.write(self.user[client])
        os.environ.update(variables([f"{self.folder}/compat.java", f"{self.folder}/compat.librdkafka"]))

    def administer(self, *words):
        return run([self.binary, *words, "-b", self.bootstrap, "-F", self.admin]).decode()

    def files(self, settings):
        stem = f"{self.folder}/client-{secrets.token_hex(4)}"
        java, librdkafka = settings
        return write(f"{stem}.java", java), write(f"{stem}.librdkafka", librdkafka)

    def by_password(self, mechanism, user, password, authority=None):
        return self.files(by_password(mechanism, user, password, authority or f"{self.security}/authority.pem"))

    def by_token(self, user):
        shared = {"sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": f"{self.issuer.url}/token"}
        options = f'clientId="{user}" clientSecret="{self.issuer.secret}"'
        java = {
            "sasl.jaas.config": f"{MODULES}.oauthbearer.OAuthBearerLoginModule required {options};",
            "sasl.login.callback.handler.class": f"{MODULES}.oauthbearer.OAuthBearerLoginCallbackHandler",
        }
        librdkafka = {
            "sasl.oauthbearer.method": "oidc",
            "sasl.oauthbearer.client.id": user,
            "sasl.oauthbearer.client.secret": self.issuer.secret,
        }
        return self.files(with_tls("SASL_SSL", f"{self.security}/authority.pem", {**shared, **java}, {**shared, **librdkafka}))

    def by_certificate(self, stem):
        java = {
            "ssl.keystore.type": "PKCS12",
            "ssl.keystore.location": f"{stem}.p12",
            "ssl.keystore.password": self.store_password,
        }
        librdkafka = {"ssl.certificate.location": f"{stem}.pem", "ssl.key.location": f"{stem}.key"}
        return self.files(with_tls("SSL", self.company.pem, java, librdkafka))
