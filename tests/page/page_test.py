"""The status page of three real nodes in headless Chromium: page_test.py BINARY DIR PORT.

DIR gets the nodes' data and logs, and screenshots. The nodes listen on 127.0.0.2 to 127.0.0.4, at PORT and the two after it.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import urllib.request

from browser import DESKTOP, PHONE, WAIT_SECONDS, Browser

BINARY, DIR, PORT = sys.argv[1], sys.argv[2], int(sys.argv[3])
HOSTS = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
PAGE = f"http://{HOSTS[0]}:{PORT + 1}/"
MARKUP = "<img src=x onerror=document.title=1><b>bold</b>"
GROUP = MARKUP + "g" * 150
# One record per minute from 2024-05-06 07:00 UTC on.
FIRST_MS = 1714978800000
FLAGS = ["--set", "broker.log.roll.hours=36"]


def start(stack, host, *flags, cores=1):
    join = ",".join(f"{other}:{PORT + 2}" for other in HOSTS)
    listen = ["--listen-kafka", f"{host}:{PORT}", "--listen-http", f"{host}:{PORT + 1}", "--listen-native", "off"]
    serve = [BINARY, "serve", "--data", f"{DIR}/{host}", "--cores", str(cores), *listen, "--listen-peers", f"{host}:{PORT + 2}"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CORELOG_")}
    with open(f"{DIR}/{host}.log", "ab") as log:
        node = subprocess.Popen([*serve, *flags, "--join", join], stdout=log, stderr=log, env=environment)
    stack.callback(node.wait)
    stack.callback(node.kill)
    return node


def corelog(*arguments, given=b""):
    deadline = time.monotonic() + WAIT_SECONDS
    command = [BINARY, *arguments, "-b", f"{HOSTS[0]}:{PORT}"]
    while (ended := subprocess.run(command, input=given, capture_output=True, check=False)).returncode:
        assert not given and time.monotonic() < deadline, ended
        time.sleep(0.2)


def client(stack, client_id, *arguments):
    command = [BINARY, *arguments, "-b", f"{HOSTS[0]}:{PORT}", "-X", f"client.id={client_id}"]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process


def fill():
    corelog("topic", "create", "orders", "-p", "3", "-r", "3", "-c", "retention.ms=-1")
    corelog("cluster", "health")
    for partition in range(3):
        records = [
            {"key": f"key-{partition}-{n % 25}", "value": f"value-{partition}-{n}", "timestamp": FIRST_MS + n * 60000}
            for n in range(50)
        ]
        lines = "".join(json.dumps(record) + "\n" for record in records)
        corelog("produce", "orders", "-p", str(partition), "-f", "json", given=lines.encode())
    hostile = MARKUP.encode() + "\u202e".encode() + b"\n\x00\xff\x1b\n" + b"x" * 9000 + b"\n"
    corelog("produce", "orders", "-p", "0", "-k", MARKUP, "-H", f"h:{MARKUP}", given=hostile)
    corelog("group", "seek", GROUP, "--to", "start", "-t", "orders")


def search(browser, words, **fields):
    """Fills in the form, and gives the values of the records that are shown."""
    browser.run(f"""{{
        const form = document.querySelector("#records form");
        form.nextSibling.replaceChildren();
        form.reset();
        Object.entries({json.dumps(fields)}).forEach(([name, value]) => form.elements[name].value = value);
        form.querySelector("[type=submit]").click();
    }}""")
    return values(browser, words)


def values(browser, words):
    browser.until("#records", words)
    return browser.run("[...document.querySelectorAll('#records [data-column=value] pre')].map((cell) => cell.textContent)")


def click(browser, text):
    browser.run(f"[...document.querySelectorAll('a, button')].find((one) => one.textContent === {json.dumps(text)}).click()")


def until_column(browser, part, title, expected):
    cells = json.dumps(f'{part} [data-column="{title}"]')
    browser.wait(f"[...document.querySelectorAll({cells})].map((cell) => cell.textContent).join() === {json.dumps(expected)}")


def check_looks(browser, name):
    """Nothing that a client wrote is markup, both schemes differ, and a phone needs no scrolling sideways."""
    assert browser.run("document.querySelectorAll('img, bdi b, pre b').length") == 0
    colours = []
    for width, scheme in [(PHONE, "dark"), (900, "dark"), (DESKTOP, "light")]:
        browser.look(width, scheme)
        assert browser.run("document.documentElement.scrollWidth") <= width, f"{name} is wider than {width}"
        colours.append(browser.run("getComputedStyle(document.body).backgroundColor"))
    assert colours[0] != colours[-1], colours
    browser.screenshots(f"{DIR}/{name}")


def check_cluster(browser):
    browser.open(PAGE)
    browser.until("#topics", "orders")
    assert GROUP in browser.until("#groups", "153")
    browser.until("#nodes tbody tr:nth-child(3)", "up ")
    assert browser.run("document.querySelectorAll('.chart').length") == 3
    check_looks(browser, "cluster")


def check_topic(browser):
    click(browser, "orders")
    assert "53" in browser.until("#partitions", "partition 2")
    browser.wait("document.querySelectorAll('#partitions [data-column=size] .portion').length === 3")
    assert GROUP in browser.until("#readers", "153")
    assert "retention.ms\tforever (-1)\t7 days (604800000)\ttopic" in browser.text("#settings")
    assert "cleanup.policy" not in browser.text("#settings")
    # Each node leads one of them.
    for partition in range(3):
        found = search(browser, f"{partition} @ 7", partition=partition, offset=7)
        assert found == [f"value-{partition}-{n}" for n in range(7, 27)], found
    click(browser, "Later")
    assert values(browser, "2 @ 46")[0] == "value-2-27"
    click(browser, "Earlier")
    assert values(browser, "2 @ 26")[0] == "value-2-7"
    assert search(browser, "1 @ 49", partition=1, time="2024-05-06T07:47:30") == ["value-1-48", "value-1-49"]
    # These keys are not all where the default partitioner would put them.
    for partition in range(3):
        found = search(browser, f"{partition} @ 28", key=f"key-{partition}-3")
        assert found == [f"value-{partition}-3", f"value-{partition}-28"], found
    assert search(browser, "No such records", key="nobody") == []
    click(browser, "partition 0")
    assert values(browser, "0 @ 52")[-3:] == [MARKUP + "\\u202e", "00 ff 1b", "x" * 4096]
    assert f"h: {MARKUP}" in browser.text("#records")
    check_looks(browser, "topic")


def check_settings(browser):
    shown = browser.text("#all-settings")
    for row in [
        "retention.ms\tforever (-1)\tthis topic",
        "segment.ms\t1 day 12 hours (129600000)\tnode configuration\nlog.roll.",
        "segment.bytes\t1 GiB (1073741824)\tdefault",
        "cleanup.policy\tdelete\tdefault",
    ]:
        assert row in shown, (row, shown)
    for setting, value, words in [
        ("retention.ms", 90061000, "about 1 day 1 hour"),
        ("retention.ms", 1, "1 millisecond"),
        ("flush.ms", 2**63 - 1, "no limit"),
        ("retention.bytes", -1, "no limit"),
        ("retention.bytes", 50 * 10**9, "50 GB"),
        ("retention.bytes", 3 << 29, "1.5 GiB"),
        ("max.message.bytes", 1048588, "about 1 MiB"),
        ("compression.gzip.level", -1, None),
        ("min.insync.replicas", 2, None),
    ]:
        found = browser.run(f"import('{PAGE}page/settings.js').then(({{ inWords }}) => inWords('{setting}', '{value}'))")
        assert found == words, (setting, value, found)


def check_group(browser, stack):
    click(browser, GROUP)
    until_column(browser, "#lags", "lag", "53,50,50")
    # Two of the nodes don't coordinate it.
    for host in reversed(HOSTS):
        browser.open(f"http://{host}:{PORT + 1}/{browser.run('location.hash')}")
        until_column(browser, "#lags", "lag", "53,50,50")
    assert "no members" in browser.text("#members")
    check_looks(browser, "empty-group")
    corelog("topic", "create", "jobs", "-p", "2", "-r", "3")
    members = [client(stack, name, "consume", "jobs", "-g", "workers") for name in ["quick", MARKUP]]
    click(browser, "Groups")
    browser.until("#groups", "workers")
    click(browser, "workers")
    until_column(browser, "#members", "partitions", "1,1")
    members[1].send_signal(signal.SIGSTOP)
    for partition in "01":
        corelog("produce", "jobs", "-p", partition, given=b"job\n" * 70)
    until_column(browser, "#members", "lag", "70,0")
    until_column(browser, "#members", "client id", f"{MARKUP},quick")
    until_column(browser, "#lags", "read by", f"{MARKUP},quick")
    assert browser.text("#members [data-column=host]").startswith("127.")
    click(browser, MARKUP)
    until_column(browser, "#lags", "lag", "70")
    check_looks(browser, "group")


def check_lists(browser):
    corelog("topic", "create", *(f"many-{n:02}" for n in range(52)), "-p", "1", "-r", "1")
    click(browser, "Topics")
    browser.until("#topics .pager", "1 to 50")
    browser.run("document.querySelector('[type=search]').focus()")
    browser.call("Input.insertText", text="MANY")
    browser.until(".search", "52 of")
    # The next refresh replaces the table, and typing goes on.
    browser.run("document.querySelector('table').id = 'before'")
    browser.wait("!document.getElementById('before')")
    browser.call("Input.insertText", text="-")
    for order in ["ascending", "descending"]:
        click(browser, "topic")
        browser.until(f"[aria-sort={order}]", "topic")
    check_looks(browser, "topics")
    click(browser, "Next")
    until_column(browser, "#topics", "topic", "many-01,many-00")
    browser.run("document.querySelector('#view').replaceChildren()")
    browser.open(f"{PAGE}?again{browser.run('location.hash')}")
    until_column(browser, "#topics", "topic", "many-01,many-00")
    assert browser.run("document.querySelector('[type=search]').value") == "MANY-"


def check_order_of_notes(browser):
    hint = {"kind": "slow_disk", "message": "slow", "since_ms": None, "group": None}
    status = {"nodes": [], "hints": [hint], "findings": [{"is_problem": True, "message": "corrupt", "node": None}]}
    shown = browser.run(f"import('{PAGE}page/notes.js').then(({{ notes }}) => notes({json.dumps(status)}).textContent)")
    assert shown.startswith("Problem. corrupt.Slow disk."), shown


def check_throttled_clients(browser):
    client = {"id": MARKUP, "principal": "User:a", "throttled_by": ["consumer_byte_rate"]}
    shown = browser.run(f"""import('{PAGE}page/cluster.js').then(async ({{ clusterView }}) => {{
        const [view, status] = [clusterView(), await (await fetch('{PAGE}api/status')).json()];
        return [[], [{json.dumps(client)}]].map((clients) => {{
            view.update({{ ...status, throttled_clients: clients }});
            return [...view.node.querySelectorAll('#throttled td')].map((cell) => cell.textContent);
        }});
    }})""")
    assert shown == [[], [MARKUP, "User:a", "consumer_byte_rate"]], shown


def check_tiered_topics(browser):
    sizes = {"local_bytes": 100, "remote_bytes": 200, "pending_bytes": 30, "pending_seconds": 40}
    tiered = {"topic": "orders", "state": "bucket_error", **sizes}
    shown = browser.run(f"""import('{PAGE}page/cluster.js').then(async ({{ clusterView }}) => {{
        const [view, status] = [clusterView(), await (await fetch('{PAGE}api/status')).json()];
        return [[], [{json.dumps(tiered)}]].map((topics) => {{
            view.update({{ ...status, tiered_topics: topics, tiered_topic_count: topics.length }});
            return [...view.node.querySelectorAll('#tiered td')].map((cell) => cell.textContent);
        }});
    }})""")
    assert shown == [[], ["orders", "bucket error", "100 B", "200 B", "30 B", "40 s"]], shown


def check_disk_and_steps(browser):
    disk = {"total_bytes": 10**12, "free_bytes": 10**12 - 10**9, "reserve_bytes": 0, "full_in_seconds": 4 * 86400}
    shown = browser.run(f"""import('{PAGE}page/cluster.js').then(async ({{ clusterView }}) => {{
        const [view, status] = [clusterView(), await (await fetch('{PAGE}api/status')).json()];
        status.nodes.forEach((node) => node.figures && (node.figures.disk = {json.dumps(disk)}));
        view.update({{ ...status, slowest_node: 1 }});
        return [...view.node.querySelectorAll('.card:last-child, .legend > span')].map((part) => part.textContent);
    }})""")
    assert "<1 % used" in shown[0] and "full in 4 days at this rate" in shown[0], shown
    assert [step.split()[0] for step in shown[1:]] == ["queue", "hop", "flush", "replication", "send"], shown


def check_any_finding_is_shown(browser):
    """A kind that the page doesn't know keeps its command, and so does one that a hint repeats."""
    finding = {"node": 2, "message": MARKUP, "command": f"corelog {MARKUP}", "is_problem": False}
    late = {"kind": "tier_uploads_behind", "partition": ["t", 0], "partitions": [["t", 0], ["u", 1]], "partition_count": 5}
    hint = {"kind": late["kind"], "topic": "t", "message": "late", "since_ms": None, "group": None}
    status = {"nodes": [], "hints": [hint], "findings": [{**finding, "kind": "of_a_later_version"}, {**finding, **late}]}
    shown = browser.run(f"""import('{PAGE}page/notes.js').then(({{ notes }}) =>
        [...notes({json.dumps(status)}).children].map((note) => note.textContent))""")
    remedy = f"{MARKUP}; run corelog {MARKUP}."
    assert shown == [f"Warning. Node 2: {remedy}", f"Warning. Node 2: t-0 (also u-1 and 3 more): {remedy}"], shown


def check_a_topic_counts_unlisted_partitions(browser):
    status = {"nodes": [], "hints": [], "findings": [], "unhealthy_partitions": []}
    shown = browser.run(f"""import('{PAGE}page/notes.js').then(({{ notes }}) =>
        notes({json.dumps(status)}, "z", {{ offline: 450, under_replicated: 0 }}).textContent)""")
    assert "450 partitions are offline" in shown, shown


def check_old_figures_are_dated(browser):
    """As when a viewer returns to the tab after an hour."""
    shown = browser.run(f"""import('{PAGE}page/live.js').then(async ({{ source }}) => {{
        const [topics, now] = [source("topics", () => ({{}}), () => {{}}), Date.now];
        await topics.load();
        Date.now = () => now() + 3600e3;
        topics.refresh();
        Date.now = now;
        return topics.failure.textContent;
    }})""")
    assert "What you see is from" in shown, shown


def prepare_outages():
    for topic, replicas in [("a-single", "1"), ("a-double", "2")]:
        corelog("topic", "create", topic, "-p", "6", "-r", replicas)
    corelog("topic", "create", "backlog", "-p", "1", "-r", "3")
    corelog("cluster", "health")
    record = {"value": "old", "timestamp": int(time.time() - 3 * 3600) * 1000}
    corelog("produce", "backlog", "-f", "json", given=json.dumps(record).encode())
    corelog("produce", "backlog", given=b"new\n")
    corelog("group", "seek", "late", "--to", "start", "-t", "backlog")


def check_selection_pauses_openly(browser, nodes):
    click(browser, "Cluster")
    browser.until("#nodes tbody tr:nth-child(3)", "up ")
    browser.double_click("#nodes bdi")
    selected = browser.run("getSelection().toString()")
    assert selected
    nodes[2].kill()
    assert "What you see is from" in browser.until("#age", "Paused while text is selected")
    assert browser.run("getSelection().toString()") == selected
    assert browser.run("getComputedStyle(document.getElementById('view')).opacity") != "1"
    click(browser, "Resume")
    browser.until("#nodes tbody tr:nth-child(3)", "down")
    assert browser.text("#age") == ""


def check_health_as_in_terminal(browser):
    """Node 3 is down, so each partition of `a-single` and `a-double` on it is offline."""

    def offline_count(topic):
        with urllib.request.urlopen(f"{PAGE}api/partitions?topic={topic}", timeout=WAIT_SECONDS) as response:
            return sum(3 in row["replicas"] for row in json.load(response)["partitions"])

    def terminal(*arguments):
        command = [BINARY, *arguments, "--format", "json", "-b", f"{HOSTS[0]}:{PORT}"]
        return json.loads(subprocess.run(command, capture_output=True, check=False).stdout)

    browser.until("#notes", "Node down.")
    deadline = time.monotonic() + WAIT_SECONDS
    # Both agree once the elections are over.
    while True:
        health, shown = terminal("cluster", "health"), browser.text("#notes")
        offline = "".join(reason for reason in health["reasons"] if "are offline: " in reason).split(" and ")[0]
        findings = health["problems"] + health["warnings"]
        expected = [offline, *(finding[key] or "" for finding in findings for key in ["message", "command"])]
        if "a-double" in offline and all(text in shown for text in expected):
            break
        assert time.monotonic() < deadline, (expected, shown)
        time.sleep(0.2)
    for remedy in ["Start node 3", "corelog cluster recover", "corelog topic alter a-double --replicas 3"]:
        assert remedy in shown, shown

    click(browser, f"{health['leaderless']} offline")
    assert "orders-0\tunder-replicated" in browser.until("#unhealthy", "node 3 is down")
    assert browser.text("#unhealthy").count("\toffline\t") == health["leaderless"]
    check_looks(browser, "health")
    browser.run("document.querySelector('#unhealthy a').click()")
    assert "a-single" not in browser.until("#notes", f"{offline_count('a-double')} partitions are offline: a-double-")
    assert "corelog topic alter a-double" in browser.text("#notes")

    browser.open(f"{PAGE}#view=topics&sort=health")
    browser.until("#topics tbody tr", f"a-double\t\n{offline_count('a-double')} offline")
    for topic, state in [("a-single", f"{offline_count('a-single')} offline"), ("orders", "3 under-replicated")]:
        browser.open(f"{PAGE}#view=topics&search={topic}")
        until_column(browser, "#topics", "health", state)


def check_outages(browser, nodes):
    click(browser, "Cluster")
    assert f"Node 3 at {HOSTS[2]}:{PORT} is down" in browser.until("#notes", "Node down.")
    # Some topics had their only replica there.
    click(browser, "Topics")
    browser.until("#topics", "node 3 has not told its figures")
    browser.until("#topics tbody tr:last-child [data-column='on disk']", "\N{EN DASH}")
    click(browser, "Cluster")
    nodes[1].kill()
    assert "nodes 2 and 3 are down" in browser.until("#notes", "Quorum lost.")
    assert browser.text("#verdict") == "not healthy"
    assert browser.errors == [], browser.errors
    own = ("data:", *(f"http://{host}:{PORT + 1}/" for host in HOSTS))
    assert all(url.startswith(own) for url in browser.requests), browser.requests


def check_return_raises_no_alarm(browser, nodes, stack):
    browser.until("#notes", "corelog log recover")
    browser.run("""{
        const text = (id) => document.getElementById(id)?.textContent ?? "";
        const check = () => !text("summary").includes("down") && text("notes").includes("log recover") && alarms.push(text("notes"));
        window.alarms = [];
        new MutationObserver(check).observe(document.getElementById("view"), { childList: true, subtree: true });
    }""")
    nodes[1:] = [start(stack, host, *FLAGS) for host in HOSTS[1:]]
    # The page refreshes too seldom to see every alarm.
    deadline = time.monotonic() + WAIT_SECONDS
    while browser.text("#verdict") != "healthy":
        with urllib.request.urlopen(f"{PAGE}api/status", timeout=WAIT_SECONDS) as response:
            status = json.load(response)
        is_up = all(node["is_reachable"] for node in status["nodes"])
        assert not (is_up and "log recover" in str(status["findings"])), status["findings"]
        assert time.monotonic() < deadline, browser.text()
        time.sleep(0.2)
    assert browser.run("alarms.splice(0)") == []


def check_silence(browser, nodes):
    nodes[0].send_signal(signal.SIGSTOP)
    assert "What you see is from" in browser.until("#age", "Waiting for this node")
    assert browser.text("#verdict") == "not known"
    nodes[0].kill()
    browser.until("#silence", "this node doesn't answer")


def check_age_outlasts_restarts(browser, nodes, stack):
    """Afterwards no node has seen the records arrive."""
    nodes[0].wait()
    nodes[0] = start(stack, HOSTS[0], *FLAGS)
    browser.until("#verdict", "healthy")
    browser.open(f"{PAGE}#group=late")
    until_column(browser, "#lags", "lag in time", "3 hours")
    assert browser.text(".card:last-child .value") == "3 hours"
    browser.open(f"{PAGE}#view=groups&search=late")
    until_column(browser, "#groups", "lag in time", "3 hours")

    def reported_lags():
        for host in HOSTS:
            with urllib.request.urlopen(PAGE.replace(HOSTS[0], host) + "metrics", timeout=WAIT_SECONDS) as response:
                yield from re.findall(r'^corelog_group_lag_seconds{.*group="late"} (\S+)', response.read().decode(), re.MULTILINE)

    assert max(map(float, reported_lags())) >= 3 * 3600


def main():
    shutil.rmtree(DIR, ignore_errors=True)
    os.makedirs(DIR)
    with contextlib.ExitStack() as stack:
        nodes = [start(stack, host, *FLAGS) for host in HOSTS]
        browser = stack.enter_context(Browser())
        browser.call("Emulation.setTimezoneOverride", timezoneId="UTC")
        fill()
        check_cluster(browser)
        check_topic(browser)
        check_settings(browser)
        check_group(browser, stack)
        check_lists(browser)
        check_order_of_notes(browser)
        check_throttled_clients(browser)
        check_tiered_topics(browser)
        check_disk_and_steps(browser)
        check_any_finding_is_shown(browser)
        check_a_topic_counts_unlisted_partitions(browser)
        check_old_figures_are_dated(browser)
        prepare_outages()
        check_selection_pauses_openly(browser, nodes)
        check_health_as_in_terminal(browser)
        check_outages(browser, nodes)
        check_return_raises_no_alarm(browser, nodes, stack)
        check_silence(browser, nodes)
        check_age_outlasts_restarts(browser, nodes, stack)
    print(f"the status page works; screenshots are in {DIR}")


if __name__ == "__main__":
    main()
