"""What TLS costs at batches of 100 kB: corelog and Apache Kafka, each plain and with TLS, in turns.

Both get the same P-256 certificate, and neither has logins. The generator encrypts on the same host, so on few cores
the rates fall by its share too. The brokers' CPU time per GB leaves that share out.
"""

import json
import os
import secrets
import subprocess
import sys
from argparse import Namespace
from typing import Any

from brokers import Broker, Corelog, Kafka
from matrix import WORKLOADS, bench, parser_of
from report import median

WARMUP_SECONDS = 5
Row = dict[str, Any]


class Keys:
    """A certificate that is its own authority."""

    def __init__(self, folder: str) -> None:
        key, self.pem, self.store = (os.path.join(folder, f"tls.{end}") for end in ["key", "pem", "p12"])
        self.password = secrets.token_hex(8)
        request = ["req", "-x509", "-config", os.devnull, "-subj", "/CN=bench", "-addext", "subjectAltName=IP:127.0.0.1"]
        request += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key, "-out", self.pem]
        export = ["pkcs12", "-export", "-in", self.pem, "-inkey", key, "-passout", "stdin", "-out", self.store]
        for words in [request, export]:
            subprocess.run(["openssl", *words], input=self.password, text=True, check=True, capture_output=True)

    def of_broker(self) -> dict[str, str]:
        return {"ssl.keystore.location": self.store, "ssl.keystore.password": self.password}

    def of_client(self) -> list[str]:
        return ["-X", "security.protocol=SSL", "-X", f"ssl.ca.location={self.pem}"]


def answers(options: Namespace) -> bool:
    info = [options.binary, "cluster", "info", "-b", f"127.0.0.1:{options.port}", *options.keys.of_client()]
    return subprocess.run(info, capture_output=True, check=False).returncode == 0


class CorelogWithTls(Corelog):
    name = "corelog with TLS"

    def command(self) -> list[str]:
        settings = {"kafka.protocol": "SSL", **self.options.keys.of_broker()}
        return [*super().command(), *(word for key, value in settings.items() for word in ("-s", f"{key}={value}"))]

    def is_ready(self) -> bool:
        return answers(self.options)


class KafkaWithTls(Kafka):
    name = "Apache Kafka with TLS"

    def prepare(self) -> None:
        self.settings = {
            "listeners": f"SSL://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.port + 1}",
            "listener.security.protocol.map": "SSL:SSL,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "SSL",
            "ssl.keystore.type": "PKCS12",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.options.keys.pem,
            **self.options.keys.of_broker(),
        }
        super().prepare()

    def is_ready(self) -> bool:
        return answers(self.options)


PAIRS = {"corelog": (Corelog, CorelogWithTls), "kafka": (Kafka, KafkaWithTls)}


def turn(broker: Broker, client: list[str], options: Namespace) -> Row | None:
    """Starts, measures and stops one broker. None if the benchmark failed."""
    broker.start()
    try:
        before = broker.cpu_seconds()
        run = [options.binary, "bench", "run", "--bootstrap", f"127.0.0.1:{broker.port}", "--topic", "batches", *client]
        times = ["--duration", f"{options.seconds}s", "--warmup", f"{WARMUP_SECONDS}s"]
        row = bench([*run, *times, *WORKLOADS["batches"]], os.path.join(options.build, "encryption-run"))
        if row is None or not row["bytes"]:
            return None
        gigabytes = row["bytes"] * (options.seconds + WARMUP_SECONDS) / 1e9
        return {**row, "broker": broker.name, "cpu_s_per_gb": (broker.cpu_seconds() - before) / gigabytes}
    finally:
        broker.stop()


def table(rows: list[Row]) -> str:
    lines = ["| | MB/s | of its plain rate | broker CPU s per GB | runs, not valid |", "|---|---|---|---|---|"]
    for pair in PAIRS.values():
        plain = median([row for row in rows if row["broker"] == pair[0].name], "bytes")
        for kind in pair:
            own = [row for row in rows if row["broker"] == kind.name]
            if own:
                rate, wrong = median(own, "bytes"), sum(not row["valid"] for row in own)
                part = f"{100 * rate / plain:.0f} %" if plain else "–"
                cpu = median(own, "cpu_s_per_gb")
                lines.append(f"| {kind.name} | {rate / 1e6:,.0f} | {part} | {cpu:.2f} | {len(own)}, {wrong} |")
    return "\n".join(lines)


def main() -> int:
    parser = parser_of(__doc__, 3, 10, 25800, "one")
    parser.add_argument("--jars", required=True)
    parser.add_argument("--only", nargs="*", choices=list(PAIRS), default=list(PAIRS))
    parser.add_argument("--durability", choices=["memory", "disk"], default="memory")
    options = parser.parse_args()
    options.keys = Keys(options.build)
    clients = [["-X", "security.protocol=PLAINTEXT"], options.keys.of_client()]
    turns = [one for name in options.only for one in zip(PAIRS[name], clients, strict=True)]
    rows: list[Row] = []
    for round_ in range(options.rounds):
        for kind, client in turns:
            print(f"round {round_ + 1}: {kind.name}", file=sys.stderr)
            row = turn(kind(options, options.durability), client, options)
            rows += [row] if row else []
            # After each turn, so that an end by Ctrl-C keeps what there is.
            with open(os.path.join(options.build, "encryption.json"), "w") as file:
                json.dump(rows, file, indent=1)
    print(table(rows))
    return 0 if len(rows) == options.rounds * len(turns) else 1


if __name__ == "__main__":
    sys.exit(main())
