"""The process `corelog mirror run`, and the commands beside it. They have only the permissions that the manual names."""

import json
import subprocess

from probe import WAIT_SECONDS, until

TOPICS = "shop-*"
COMMAND_SECONDS = 240
# The names differ, because --acls brings the permissions of the first user to corelog.
KAFKA_USER, CORELOG_USER = "mirror-out", "mirror-in"
TO_RUN = {f"--topic {TOPICS}": "read describe-configs", "--group *": "describe", "--cluster": "describe"}
TO_SWITCH = {f"--topic {TOPICS}": "write", "--group *": "read", "--cluster": "alter", "--transactional-id *": "describe"}
AT_CORELOG = {f"--topic {TOPICS}": "create alter alter-configs read write", "--group *": "read", "--cluster": "cluster-action alter"}


class Mirror:
    def __init__(self, kafka, corelog, options):
        self.binary, self.log, self.process = options.binary, f"{options.folder}/mirror.log", None
        self.source = ["--source", kafka.files(KAFKA_USER)[0]]
        self.destination = ["-b", corelog.bootstrap, "-F", corelog.files(CORELOG_USER)[0]]

    def command(self, *words):
        return [self.binary, "mirror", *words, *self.destination]

    def start(self, *flags):
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(self.command("run", *self.source, "--topics", TOPICS, "--acls", *flags), stdout=log, stderr=log)

    def check_runs(self):
        assert self.process.poll() is None, f"the mirror has ended by itself with {self.process.returncode}"

    def kill(self):
        self.check_runs()
        self.process.kill()
        self.process.wait()

    def call(self, *words):
        return subprocess.run(self.command(*words), capture_output=True, text=True, timeout=COMMAND_SECONDS, check=False)

    def switch(self, *words, code=0):
        done = self.call(*words, *self.source, "--yes", "--timeout", f"{WAIT_SECONDS}s")
        print(f"$ corelog mirror {' '.join(words)}\n{done.stderr}{done.stdout}", flush=True)
        assert done.returncode == code, f"{words[0]} ended with {done.returncode}, not {code}"
        return done.stderr + done.stdout

    def wait(self, what, kind, names, is_reached):
        """Until the status has such a row for each name. `kind` is topic or group."""

        def look():
            self.check_runs()
            rows = json.loads(self.call("status", "--format", "json").stdout or "{}").get(f"{kind}s", [])
            return {row[kind] for row in rows if is_reached(row)}.issuperset(names)

        until(f"the status to show {names} as {what}", look)

    def wait_until_running(self, topics, role):
        def keeps_up(row):
            return (row["role"], row["state"]) == (role, "running") and row["lag_seconds"] is not None and row["lag_seconds"] < 2

        self.wait(f"{role} and running", "topic", topics, keeps_up)
