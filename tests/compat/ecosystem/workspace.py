"""What each check works with: a folder, the cluster, a user made by the manual, and the tool's processes."""

import contextlib
import json
import os
import subprocess
import time
import urllib.request
from pathlib import Path

import manual
from clients import java, run

PATIENCE_SECONDS = 240


def http(url, body=None, media_type="application/json"):
    """Posts the body as JSON, or gets the URL if there is none. Returns the parsed answer, if there is one."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": media_type, "Accept": media_type})
    with urllib.request.urlopen(request, timeout=PATIENCE_SECONDS) as answer:
        return json.loads(answer.read() or "null")


class Tool:
    """A running tool, whose output goes to a log file."""

    def __init__(self, process, log):
        self.process, self.log = process, log

    def until(self, what, condition):
        """Returns the first true result of the condition. A port or file that isn't there yet counts as false."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            try:
                if found := condition():
                    return found
            except OSError as error:
                found = error
            assert self.process.poll() is None, f"the tool has ended before {what}: see {self.log}"
            assert time.monotonic() < deadline, f"waited {PATIENCE_SECONDS} s until {what} ({found}): see {self.log}"
            time.sleep(1)


class Workspace:
    def __init__(self, options, cluster, name):
        self.options, self.cluster, self.bootstrap = options, cluster, cluster.bootstrap
        # The first port after those of the nodes.
        self.port = options.port + 30
        self.folder = Path(options.folder, name)
        self.folder.mkdir()

    def create_user(self, heading):
        """Runs the commands of this section as the administrator. Returns the settings that they print, of both clients."""
        (commands,) = manual.code_blocks(heading, "sh")
        environment = {
            **os.environ,
            "BINARY": self.options.binary,
            "CORELOG_BOOTSTRAP": self.bootstrap,
            "CORELOG_COMMAND_CONFIG": self.cluster.admin,
        }
        script = 'corelog() { "$BINARY" "$@"; }\n' + commands
        printed = run(["bash", "-eo", "pipefail", "-c", script], cwd=self.folder, env=environment)
        return manual.parse_properties(printed.decode())

    def create_java_user(self, heading):
        for_java = manual.parse_properties(self.cluster.user["java"])
        return {key: value for key, value in self.create_user(heading).items() if key in for_java}

    def create_topic(self, topic):
        self.cluster.administer("topic", "create", topic, "--partitions", "3")

    def produce(self, topic, lines):
        spread = ["-X", "sticky.partitioning.linger.ms=0"]
        kcat = ["kcat", "-P", "-b", self.bootstrap, "-t", topic, "-X", "enable.idempotence=true", *spread]
        run(kcat, input="".join(f"{line}\n" for line in lines).encode())

    def consume(self, topic, isolation="read_committed"):
        kcat = ["kcat", "-C", "-b", self.bootstrap, "-t", topic, "-e", "-q", "-X", f"isolation.level={isolation}"]
        return run(kcat).decode().splitlines()

    def jars(self, profile):
        return f"{self.options.build}/jars/{profile}"

    def java(self, profile, main, *arguments):
        command = java(main, *map(str, arguments), jars=f"{self.folder}:{self.jars(profile)}/*")
        return [word.replace("defaultLogLevel=error", "defaultLogLevel=info") for word in command]

    def compile(self, profile, source):
        paths = ["-cp", f"{self.jars(profile)}/*", "-d", str(self.folder)]
        run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", *paths, str(manual.HERE / source)])

    @contextlib.contextmanager
    def running(self, name, command, variables=None):
        """Runs a tool during the block, and then ends it with SIGKILL."""
        environment = {**os.environ, **(variables or {})}
        with open(self.folder / f"{name}.log", "ab") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=environment, stdout=log, stderr=log)
        try:
            yield Tool(process, log.name)
        finally:
            process.kill()
            process.wait()
