"""Makes docs/status-page.png from three nodes under load, in about two minutes: picture.py BINARY DIR PORT.

It needs an idle machine, and 2 GB in DIR until it ends. The ports are those of page_test.py.
It fails if the page has a warning. Retention and small journals keep the disk's usage level, so that none is forecast to fill it.
"""

import contextlib
import json
import os
import shutil
import time
from pathlib import Path

from browser import Browser
from page_test import DIR, HOSTS, PAGE, client, corelog, start

SECONDS = 120
WRITES_PER_SECOND = 50
SETTINGS = ["-s", "log.journal_file_bytes=16MiB", "-s", "broker.log.retention.check.interval.ms=1000"]
RETAINED_SECONDS = 15
# Topic, producer, group, and records per second.
LOADS = [("clicks", "web", "analytics", 8000), ("orders", "checkout", "billing", 3000), ("payments", "gateway", "ledger", 1000)]
RECORD = json.dumps({"items": [{"article": n, "count": 1} for n in range(10)]}).encode() + b"\n"


def main() -> None:
    shutil.rmtree(DIR, ignore_errors=True)
    os.makedirs(DIR)
    with contextlib.ExitStack() as stack:
        for host in HOSTS:
            stack.callback(shutil.rmtree, f"{DIR}/{host}", ignore_errors=True)
            # With one core each, all three nodes would be pinned to the same CPU.
            start(stack, host, *SETTINGS, cores=2)
        # A browser that starts later would show in the latencies.
        browser = stack.enter_context(Browser())
        inputs = []
        for topic, producer, group, rate in LOADS:
            retained = RETAINED_SECONDS * rate * len(RECORD) // 3
            corelog("topic", "create", topic, "-p", "3", "-r", "3", "-c", f"retention.bytes={retained}", "-c", f"segment.bytes={retained}")
            corelog("cluster", "health")
            client(stack, group, "consume", topic, "-g", group)
            inputs.append((client(stack, producer, "produce", topic, "-q").stdin, RECORD * (rate // WRITES_PER_SECOND)))
        began = time.monotonic()
        for step in range(SECONDS * WRITES_PER_SECOND):
            time.sleep(max(began + step / WRITES_PER_SECOND - time.monotonic(), 0))
            for pipe, lines in inputs:
                pipe.write(lines)
                pipe.flush()
        browser.open(PAGE)
        # A hidden page asks no more, so the figures stay those of the load.
        browser.run("Object.defineProperty(document, 'hidden', { value: true }).hidden")
        browser.until("#topics", "clicks")
        browser.until("#groups", "analytics")
        browser.screenshots(f"{DIR}/picture")
        print(browser.text())
        assert browser.text("#verdict") == "healthy" and not browser.text(".note"), "the cluster is not healthy"
    shutil.copy(f"{DIR}/picture-light.png", Path(__file__).resolve().parents[2] / "docs/status-page.png")


if __name__ == "__main__":
    main()
