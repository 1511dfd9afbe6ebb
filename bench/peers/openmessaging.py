"""Builds the OpenMessaging benchmark from a checkout, and runs it against corelog and Apache Kafka in turns.

Without --bootstrap, it starts three nodes of each on this machine. docs/openmessaging.md has the details.
"""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import builds
import device
import replicas
import yardstick_report
from clusters import Cluster
from matrix import parser_of
from turns import Runs, Turns, shuffled

SETTINGS = pathlib.Path(__file__).resolve().parent.parent / "openmessaging"
PART = "openmessaging"
MODULES = ("driver-api", "driver-kafka", "benchmark-framework")
# The limits of a valid run are those of `corelog bench`.
HELD_SHARE_MIN = 0.99
DELAY_P99_US_MAX = 1000
# Parts of lines in the benchmark's log.
STARTED = "Starting benchmark traffic"
ENDED = "Aggregated Pub Latency"
WRITING = "Writing test result"
FAILED = "Failed to run the workload"
WRITE_SECONDS_MAX = 60
STOP_SECONDS_MAX = 30


def build(checkout: pathlib.Path, home: pathlib.Path) -> None:
    """Makes `home` a directory from which the benchmark's own scripts run. The checkout is only read."""
    shutil.rmtree(home, ignore_errors=True)
    for name in ("bin", "payload", "workloads"):
        shutil.copytree(checkout / name, home / name)

    with tempfile.TemporaryDirectory() as project:
        for module in MODULES:
            shutil.copytree(checkout / module / "src" / "main", pathlib.Path(project, "src", "main"), dirs_exist_ok=True)
        shutil.copy(SETTINGS / "pom.xml", project)

        goals = ["package", "dependency:copy-dependencies", f"-DoutputDirectory={home / 'lib'}"]
        subprocess.run(["mvn", "-q", "-B", *goals], cwd=project, stdout=sys.stderr, check=True)
        shutil.copy(pathlib.Path(project, "target", "openmessaging.jar"), home / "lib")


def figures_of(result: dict[str, Any], target_rate: int, subscriptions: int) -> dict[str, float]:
    """Returns the figures of the benchmark's result. Only a valid run has latencies.

    The benchmark times a record from its actual start, so its latencies would hide a generator that is late.
    """
    rate = statistics.mean(result["publishRate"])
    figures = {"rate": rate, "delay p99": result["aggregatedPublishDelayLatency99pct"] / 1e3}

    read_rate = statistics.mean(result["consumeRate"])
    is_held = rate >= HELD_SHARE_MIN * target_rate and read_rate >= subscriptions * HELD_SHARE_MIN * target_rate
    is_on_time = result["aggregatedPublishDelayLatency99pct"] <= DELAY_P99_US_MAX
    # A target of 0 makes the benchmark search for the highest rate.
    if not (target_rate and is_held and is_on_time) or any(result["publishErrorRate"]):
        return figures

    return figures | {
        "p50": result["aggregatedPublishLatency50pct"],
        "p99": result["aggregatedPublishLatency99pct"],
        "p99.9": result["aggregatedPublishLatency999pct"],
        "end p99": result["aggregatedEndToEndLatency99pct"],
    }


def workload_number(workload: pathlib.Path, name: str) -> int:
    """Returns a number at the top level of a workload's file, or 0 if the file lacks it."""
    for line in workload.read_text().splitlines():
        key, _, value = line.partition("#")[0].partition(":")
        if key.strip() == name:
            return int(value)
    return 0


def stop(process: subprocess.Popen[str]) -> None:
    """Ends the script and its child Java, which first gets time to stop the load on its workers."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGTERM)
        try:
            # The output ends when both have exited.
            process.communicate(timeout=STOP_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
        except KeyboardInterrupt:
            os.killpg(process.pid, signal.SIGKILL)
            raise


@contextlib.contextmanager
def running(command: list[str], home: pathlib.Path) -> Iterator[Iterator[str]]:
    """Yields the lines of the benchmark's output, and then stops it. A thread of its Kafka driver keeps it from exiting."""
    # A new session would undo its priority: Linux's autogroups share the CPUs equally between sessions.
    with subprocess.Popen(
        command, cwd=home, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, process_group=0
    ) as process:
        try:
            yield iter(process.stdout or [])
        finally:
            stop(process)


def read_when_written(path: pathlib.Path) -> dict[str, Any]:
    deadline = time.monotonic() + WRITE_SECONDS_MAX
    while time.monotonic() < deadline:
        with contextlib.suppress(FileNotFoundError, json.JSONDecodeError):
            return json.loads(path.read_text())
        time.sleep(0.1)
    raise SystemExit(f"the benchmark has not written {path} within {WRITE_SECONDS_MAX} s")


def run_benchmark(options: Namespace, bootstrap: str, on_line: Callable[[str], None]) -> dict[str, Any]:
    """Runs the workload once, and returns its result. The result and the log stay in a directory of their own."""
    folder = pathlib.Path(tempfile.mkdtemp(prefix="run-", dir=options.results))
    driver, output, log = folder / "driver.yaml", folder / "result.json", folder / "benchmark.log"
    driver.write_text((SETTINGS / "driver.yaml").read_text().replace("localhost:9092", bootstrap))

    # As `corelog bench` does, the generator gets priority over brokers on its machine. Only root may do that.
    priority = ["nice", "-n", "-15"] if os.geteuid() == 0 else []
    command = [*priority, "bin/benchmark", "--drivers", str(driver), "--output", str(output), str(options.workload)]
    if options.workers:
        command += ["--workers", options.workers]

    with log.open("w", buffering=1) as file, running(command, options.home) as lines:
        for line in lines:
            file.write(line)
            on_line(line)
            if WRITING in line:
                return read_when_written(output)
            if FAILED in line:
                # The exception follows on the next line.
                file.write(next(lines, ""))
                break
    raise SystemExit(f"the benchmark has no result for {bootstrap}: see {log}")


def measure_local(cluster: Cluster, options: Namespace) -> dict[str, float]:
    """Also counts the CPU time of the nodes, and deletes the benchmark's topics."""
    times, cpu_seconds = {}, {}

    def sample_cpu(line: str) -> None:
        for mark in (STARTED, ENDED):
            if mark in line:
                times[mark], cpu_seconds[mark] = time.monotonic(), cluster.cpu_seconds()

    result = run_benchmark(options, cluster.address, sample_cpu)
    for topic in json.loads(cluster.do("topic", "list", "--format", "json")):
        if topic["name"].startswith("test-topic-"):
            cluster.do("topic", "delete", topic["name"])
    device.wait_until_idle(cluster.folder)

    figures = figures_of(result, options.target_rate, options.subscriptions)
    records = figures["rate"] * (times[ENDED] - times[STARTED])
    return figures | {"cpu": (cpu_seconds[ENDED] - cpu_seconds[STARTED]) * 1e6 / records}


def on_local_clusters(options: Namespace) -> Runs:
    with replicas.both_clusters(options) as clusters:
        if kafka := clusters.get(yardstick_report.KAFKA):
            # Groups, commits and idempotence are code that the first warm-up hasn't run.
            measure_local(kafka, options)

        for _ in range(options.rounds):
            turns: Turns = {name: partial(measure_local, cluster, options) for name, cluster in clusters.items()}
            yield from shuffled(options.workload.stem, turns)


def on_given_cluster(options: Namespace) -> Runs:
    for _ in range(options.rounds):
        result = run_benchmark(options, options.bootstrap, lambda _: None)
        yield options.bootstrap, options.workload.stem, figures_of(result, options.target_rate, options.subscriptions)


def parse() -> Namespace:
    parser = parser_of(__doc__, 3, None, 25400, "sixty")
    add = parser.add_argument
    add("checkout", type=pathlib.Path, help="of https://github.com/openmessaging/benchmark")
    add("--jars", required=True)
    add("--workload", type=pathlib.Path, default=SETTINGS / "small-machine.yaml", metavar="FILE")
    add("--bootstrap", metavar="HOST:PORT,…", help="measure this cluster, and start none. It keeps the benchmark's topics")
    add("--workers", metavar="URL,…", help="two or more of the benchmark's workers, which run the clients")
    add("--alone", action="store_true", help="without Apache Kafka")
    add("--page", help="a Markdown file in which the table is replaced")
    parser.set_defaults(load_gigabytes=6, replica_rates=[10_000])
    options = parser.parse_args()

    if missing := [name for name in (*MODULES, "bin", "payload", "workloads") if not (options.checkout / name).is_dir()]:
        parser.error(f"{options.checkout} has no {missing[0]}: give a checkout of https://github.com/openmessaging/benchmark")
    if not options.workload.is_file():
        parser.error(f"{options.workload} is no file: give a workload, such as one in {options.checkout / 'workloads'}")
    if options.seconds is not None:
        parser.error("the workload sets the length of a run: change its testDurationMinutes")
    if options.page and (options.bootstrap or options.rounds < yardstick_report.PUBLISHED_RUNS_MIN):
        parser.error(f"a page needs {yardstick_report.PUBLISHED_RUNS_MIN} rounds or more, without --bootstrap")

    options.workload = options.workload.resolve()
    options.target_rate = workload_number(options.workload, "producerRate")
    options.subscriptions = workload_number(options.workload, "subscriptionsPerTopic")
    options.seconds = 60 * workload_number(options.workload, "testDurationMinutes")
    if not options.seconds:
        parser.error(f"{options.workload} is no workload: it has no testDurationMinutes")

    options.home = pathlib.Path(options.build, "openmessaging").resolve()
    options.results = pathlib.Path(options.build, "openmessaging-results").resolve()
    for path in (options.checkout.resolve(), options.workload):
        if path.is_relative_to(options.home):
            parser.error(f"{path} is in {options.home}, which each build deletes: move it elsewhere")
    return options


def main() -> None:
    options = parse()
    # Also `kill` and a closed terminal leave no process behind.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)

    page = yardstick_report.page_of([options.page], PART) if options.page else None
    build(options.checkout, options.home)
    os.makedirs(options.results, exist_ok=True)
    print(f"The benchmark is in {options.home}, and its logs and results go to {options.results}.", file=sys.stderr)

    runs = []
    for run in on_given_cluster(options) if options.bootstrap else on_local_clusters(options):
        print(yardstick_report.line_of(run), file=sys.stderr, flush=True)
        runs.append(run)

    if runs:
        print(yardstick_report.tables(PART, runs))
    if page:
        yardstick_report.rewrite(page, PART, runs, options.seconds, builds.build_of(options.binary))


if __name__ == "__main__":
    main()
