"""A pipeline in Kafka Connect: Debezium reads a real PostgreSQL, and a file sink writes the changes out."""

import contextlib
import json
import os
import re
import secrets
import shutil
import tempfile
from pathlib import Path

import manual
from clients import run
from workspace import http

SECTION = "Kafka Connect"
TOPIC = "shop.public.orders"


@contextlib.contextmanager
def postgresql(port, password):
    """Runs a new server during the block. Yields a function that executes SQL."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    # PostgreSQL refuses to run as root.
    user = "postgres" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as folder:

        def call(program, *arguments):
            run([str(programs / program), *arguments], user=user, cwd=folder)

        Path(folder, "password").write_text(password)
        if user:
            shutil.chown(folder, user)
            shutil.chown(f"{folder}/password", user)
        call("initdb", "-D", "data", "-U", "postgres", "--no-sync", "--pwfile=password", "--auth-host=scram-sha-256")
        call("pg_ctl", "start", "-D", "data", "-l", "log", "-o", f"-h 127.0.0.1 -p {port} -k {folder} -c wal_level=logical")
        try:
            yield lambda sql: call("psql", "-h", folder, "-p", str(port), "-U", "postgres", "-c", sql)
        finally:
            call("pg_ctl", "stop", "-D", "data", "-m", "immediate")


def configure_worker(workspace, url):
    """Returns the command that starts the worker."""
    workspace.create_user(SECTION)
    for name in ["login.properties", "worker.properties"]:
        assert (workspace.folder / name).stat().st_mode & 0o077 == 0, f"other users can read the password in {name}"
    plugins = workspace.folder / "connectors"
    shutil.copytree(workspace.jars("debezium"), plugins / "debezium")
    own = {
        "listeners": url,
        "plugin.path": plugins,
        # These only save time: at the start, and until a new worker gets the tasks of a killed one.
        "plugin.discovery": "service_load",
        "scheduled.rebalance.max.delay.ms": 0,
        "consumer.session.timeout.ms": 15000,
    }
    with open(workspace.folder / "worker.properties", "a") as file:
        file.writelines(f"{key}={value}\n" for key, value in {**manual.properties(SECTION), **own}.items())
    return workspace.java("connect", "org.apache.kafka.connect.cli.ConnectDistributed", "worker.properties")


def debezium(workspace):
    """Each change is in the topic exactly once, and reaches the file. Each node is killed, and then the worker."""
    url, database_port, password = f"http://127.0.0.1:{workspace.port}", workspace.port + 1, secrets.token_hex(12)
    command = configure_worker(workspace, url)
    source, sink = map(json.loads, manual.code_blocks(SECTION, "json"))
    source["config"].update({"database.port": str(database_port), "database.password": password})
    wanted = set()

    def expect(worker, operation, ids):
        def exported():
            text = (workspace.folder / sink["config"]["file"]).read_text()
            return {(op, int(row)) for row, op in re.findall(r"\{id=(\d+).*,op=(\w)", text)}

        wanted.update((operation, row) for row in ids)
        worker.until(f"the file has the changes '{operation}' of {ids}", lambda: exported() == wanted)

    with postgresql(database_port, password) as execute:
        execute("create table orders (id int primary key, state text); insert into orders select generate_series(0, 99)")
        with workspace.running("worker", command) as worker:
            worker.until("it serves", lambda: http(f"{url}/health"))
            http(f"{url}/connectors", source)
            worker.until("the topic exists", lambda: TOPIC in workspace.cluster.administer("topic", "list"))
            http(f"{url}/connectors", sink)
            expect(worker, "r", range(100))
            for first in [100, 200, 300]:
                workspace.cluster.kill()
                execute(f"insert into orders select generate_series({first}, {first + 99})")
                workspace.cluster.start()
            expect(worker, "c", range(100, 400))
        execute("update orders set state = 'paid' where id < 50")
        with workspace.running("worker", command) as worker:
            expect(worker, "u", range(50))
            execute("delete from orders where id < 10")
            expect(worker, "d", range(10))
    # An empty line is the tombstone after a deletion.
    changes = [json.loads(line)["payload"] for line in workspace.consume(TOPIC) if line]
    found = [(change["op"], (change["after"] or change["before"])["id"]) for change in changes]
    assert sorted(found) == sorted(wanted), f"{len(found)} changes instead of {len(wanted)}"
