"""Two clusters with a mirror between them, and the command line that runs a scenario's steps."""

import argparse
import pathlib
import shutil
import signal
import sys
import time

import mirror


class Scenario:
    """A subclass adds `steps`, and `client_outputs` with the lines of each of its clients."""

    def __init__(self, options, source, destination):
        self.options, self.sides = options, (source, destination)
        self.nodes = [*source.servers, *destination.servers]
        self.mirror = mirror.Mirror(source, destination, options)

    def start_clusters(self):
        for node in self.nodes:
            node.spawn()
        for side, user, permissions in zip(self.sides, [mirror.KAFKA_USER, mirror.CORELOG_USER], [mirror.TO_RUN, mirror.AT_CORELOG]):
            side.start()
            side.add_user("app")
            side.add_user(user)
            side.allow(user, permissions)

    def explain(self):
        tails = {name: lines[-8:] for name, lines in self.client_outputs().items()}
        for path in sorted(pathlib.Path(self.options.folder).glob("*.log")):
            tails[path] = path.read_text(errors="replace").splitlines()[-80 if path.stem == "mirror" else -8 :]
        for name, lines in tails.items():
            print(f"-- {name}", *lines, sep="\n", flush=True)
        status = self.mirror.call("status")
        print(f"-- corelog mirror status\n{status.stdout}{status.stderr}", flush=True)

    def close(self, *clients):
        for one in [self.mirror, *clients, *self.nodes]:
            if one and one.process:
                one.process.kill()
                one.process.wait()


def main(kind, description):
    parser = argparse.ArgumentParser(description=description)
    for name in ["--build", "--jars", "--binary"]:
        parser.add_argument(name, required=True)
    parser.add_argument("--short", action="store_true", help="one node on each side instead of three")
    parser.add_argument("--kafka3", help="a directory with the jars of a Kafka 3, which is then the source")
    parser.add_argument("--port", type=int, default=21092)
    options = parser.parse_args()
    options.folder = f"{options.build}/mirror-{kind.__name__.lower()}"
    shutil.rmtree(options.folder, ignore_errors=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    scenario = kind(options)
    try:
        for step in scenario.steps():
            started = time.monotonic()
            step()
            print(f"pass {step.__name__} ({time.monotonic() - started:.1f} s)", flush=True)
    except BaseException:
        print(f"FAIL {step.__name__}", flush=True)
        scenario.explain()
        raise
    finally:
        scenario.close()
