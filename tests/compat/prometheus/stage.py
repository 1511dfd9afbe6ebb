"""What the alerts are tried on: small disks in memory, clients that run beside the test, and a Prometheus."""

import contextlib
import json
import os
import subprocess
import threading
import time
import urllib.parse
import urllib.request

from confluent_kafka import Consumer, Producer

WAIT_SECONDS = 120
DISK_BYTES = 512 << 20


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def get(url):
    with urllib.request.urlopen(url, timeout=30) as answer:
        return answer.read().decode()


def until(what, look):
    """Gives the first thing that `look` finds."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not (found := look()):
        assert time.monotonic() < deadline, f"not within {WAIT_SECONDS} s: {what()}"
        time.sleep(0.2)
    return found


@contextlib.contextmanager
def repeated(step):
    """Runs a step again and again on another thread."""
    ended = threading.Event()

    def loop():
        while not ended.is_set():
            step()

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield
        assert thread.is_alive(), f"{step.__name__} has failed"
    finally:
        ended.set()
        thread.join()


class Disk:
    """An ext4 in memory. So its speed and its free space don't depend on what else the machine does."""

    def __init__(self, path):
        self.path = f"{path}/disk"
        run("mount", "-t", "tmpfs", "tmpfs", path)
        os.mkdir(self.path)
        with open(f"{path}/image", "wb") as image:
            image.truncate(DISK_BYTES)
        run("mkfs.ext4", "-q", "-m", "0", image.name)
        run("mount", "-o", "loop", image.name, self.path)

    def free_bytes(self):
        space = os.statvfs(self.path)
        return space.f_bavail * space.f_frsize

    @contextlib.contextmanager
    def filled(self, left_bytes):
        with open(f"{self.path}/filler", "wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, self.free_bytes() - left_bytes)
        yield
        os.remove(filler.name)

    def stall(self):
        """Each write that comes now waits for a fraction of a second."""
        assert os.path.ismount(self.path)
        run("fsfreeze", "--freeze", self.path)
        try:
            time.sleep(0.4)
        finally:
            run("fsfreeze", "--unfreeze", self.path)


def producing(bootstrap, topic, per_second, size, partition=-1, **settings):
    """Writes so many records per second, or as many as the cluster takes."""
    settings = {"bootstrap.servers": bootstrap, "log_level": 0, "queue.buffering.max.messages": per_second, **settings}
    producer = Producer(settings)

    def produce():
        with contextlib.suppress(BufferError):
            for _ in range(per_second // 20):
                producer.produce(topic, b"x" * size, partition=partition)
        producer.poll(0)
        time.sleep(0.05)

    return repeated(produce)


@contextlib.contextmanager
def consuming(bootstrap, topic, group):
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "log_level": 0, "auto.commit.interval.ms": 200}
    consumer = Consumer(settings)
    consumer.subscribe([topic])
    until(lambda: "a first record", lambda: consumer.poll(0.1))
    with contextlib.closing(consumer), repeated(lambda: consumer.consume(1000, 0.1)):
        yield


class Prometheus:
    def __init__(self, folder, port, targets):
        self.url = f"http://127.0.0.1:{port}"
        # JSON is YAML too.
        job = {"job_name": "orders", "scrape_interval": "1s", "static_configs": [{"targets": targets}]}
        with open(f"{folder}/prometheus.yml", "w") as file:
            json.dump({"rule_files": ["rules.yml"], "scrape_configs": [job]}, file)
        os.makedirs(data := f"{folder}/series", exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", data)
        options = [f"--config.file={file.name}", f"--storage.tsdb.path={data}", f"--web.listen-address=127.0.0.1:{port}"]
        with open(f"{folder}/prometheus.log", "wb") as log:
            self.process = subprocess.Popen(["prometheus", *options], stdout=log, stderr=log)

    def is_ready(self):
        assert self.process.poll() is None, "Prometheus has ended: see prometheus.log"
        with contextlib.suppress(OSError):
            return get(f"{self.url}/-/ready")
        return False

    def ask(self, path, **parameters):
        return json.loads(get(f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]

    def values(self, query):
        return [float(series["value"][1]) for series in self.ask("query", query=query)["result"]]

    def summaries(self, name=None, states=("firing",)):
        alerts = [alert for alert in self.ask("alerts")["alerts"] if alert["state"] in states]
        return [alert["annotations"]["summary"] for alert in alerts if name in (None, alert["labels"]["alertname"])]

    def stop(self):
        self.process.kill()
        self.process.wait()
