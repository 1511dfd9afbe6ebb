"""The life of a cluster by the steps of docs/deploy.md, with ansible-playbook, SSH and systemd: deploy.py SCRATCH"""

import json
import os
import sys
import threading
from contextlib import ExitStack
from pathlib import Path

from ansible_runs import SECRET, Inventory
from machine import Machine
from network import NETWORK, open_network
from shell import has, passed, run, same, until

NUMBERS = {"a": 11, "b": 12, "c": 13, "d": 14, "e": 15, "f": 16}
BOOTSTRAP = "-b a:9092,b:9092,c:9092"
BATCH_RECORDS = 50


class Load:
    """Writes numbers to the topic `orders` while it is entered. Then checks that each acknowledged one is there."""

    def __init__(self, machine):
        self.machine, self.acknowledged, self.sent, self.failures = machine, set(), 0, []
        machine.sh("corelog topic create orders --partitions 6 --replicas 3")

    def __enter__(self):
        self.count_before, self.must_end = len(self.acknowledged), threading.Event()
        self.writer = threading.Thread(target=self.write)
        self.writer.start()

    def __exit__(self, failed, *_):
        self.must_end.set()
        self.writer.join()
        if not failed:
            same(self.failures, [])
            assert len(self.acknowledged) > self.count_before
            self.check()

    def write(self):
        while not self.must_end.wait(1):
            numbers = range(self.sent, self.sent + BATCH_RECORDS)
            self.sent += BATCH_RECORDS
            try:
                self.machine.sh(f"corelog produce orders {BOOTSTRAP}", input="".join(f"{number}\n" for number in numbers))
                self.acknowledged.update(numbers)
            except AssertionError as failure:
                self.failures.append(str(failure))

    def check(self):
        stored = {int(line) for line in self.machine.sh(f"corelog consume orders --exit-at-end {BOOTSTRAP}").split()}
        same(self.acknowledged - stored, set())
        print(f"    all {len(self.acknowledged)} acknowledged records are there")


def units(inventory):
    for machine in inventory.servers:
        for index, drive in enumerate(inventory.drives[machine]):
            if drive:
                yield machine, f"corelog@{index}" if index else "corelog"


def starts(inventory):
    """When each node's process has started. All machines have the same clock."""
    return {
        f"{machine.name}/{unit}": int(machine.unit("ExecMainStartTimestampMonotonic", unit)) for machine, unit in units(inventory)
    }


def restarted(inventory, before):
    """In the order of their starts."""
    now = starts(inventory)
    return sorted((node for node in before if now[node] != before[node]), key=now.get)


def setting(machine, file, key):
    rows = json.loads(machine.sh(f"corelog config explain /etc/corelog/{file} --format json"))
    return next(row["value"] for row in rows if row["name"] == key)


def node_id(machine, point):
    return json.loads(machine.sh(f"cat {point}/corelog/node.json"))["node_id"]


def feature_level(machine):
    return json.loads(machine.sh("corelog cluster upgrade --format json"))["level"]


def changes_nothing(inventory):
    before = starts(inventory)
    same(inventory.play(), 0)
    same(restarted(inventory, before), [])


def deploys(inventory, a, b, c):
    for machine in (a, b, c):
        machine.mount_drive("first", "/mnt/one")
    c.sh("mkdir /mnt/two")
    same(inventory.play(refusal="/mnt/two is not mounted"), 0)
    passed("a drive that is not mounted ends the run before any change")

    c.mount_drive("second", "/mnt/two")
    inventory.play()
    has(b.sh("corelog cluster health"), "healthy: 4 nodes")
    has(b.sh("corelog topic list -F /dev/null -b a:9092", code=None), "TLS")
    for machine in (a, b, c):
        # The package's own start would have written there.
        same(machine.sh("ls -A /var/lib/corelog"), "")
        same(machine.sh("find /run -maxdepth 1 -name 'corelog*'; grep -rlF corelog1. /etc/corelog /etc/systemd || true"), "")
        same(machine.sh(f"grep -rlF '{SECRET}' /etc /home /tmp | xargs stat -c %a | sort -u").split(), ["600", "640"])
    passed("the three packages of 0.6 form a secure cluster")

    same([c.unit("MemoryMax", unit) != "infinity" for unit in ("corelog", "corelog@1")], [True, True])
    same(a.unit("MemoryMax"), "infinity")
    cpus = [set(setting(c, file, "cores").strip(",").split(",")) for file in ("corelog.toml", "nodes/1.toml")]
    assert cpus[0].isdisjoint(cpus[1]) or len(os.sched_getaffinity(0)) == 1, cpus
    passed("two nodes divide the CPUs and the memory of their server")

    # A test must not tune its host, and systemd skips the unit in a container. So `explain` takes the unit's flags.
    same([c.unit(key, "corelog-tune") for key in ("UnitFileState", "ConditionResult")], ["enabled", "no"])
    lines = c.sh("sed -n 's/^ExecStart=//p' /etc/systemd/system/corelog-tune.service.d/ansible.conf").splitlines()
    reports = [json.loads(c.sh(line.replace(" tune apply ", " tune explain ") + " --format json")) for line in lines]
    same([report["data"] for report in reports], ["/mnt/one/corelog", "/mnt/two/corelog"])
    passed("the tuning at boot names each drive")

    changes_nothing(inventory)
    passed("a second run changes nothing")


def upgrades(inventory, load, a, c):
    before, inventory.release = starts(inventory), "first"
    with load:
        inventory.play()
        same(restarted(inventory, before), list(before))
        same(feature_level(a), 9)
        same(inventory.play(playbook="finalize.yml"), 1)
        assert feature_level(a) > 9
    same(inventory.play(playbook="finalize.yml"), 0)
    passed("an upgrade from 0.6 restarts one node after the other, and is finalized by a step of its own")

    inventory.release = "older"
    inventory.play(refusal="corelog_downgrade=true")
    inventory.release, inventory.kinds[c] = "first", "deb"
    inventory.play(refusal="another kind of package")
    inventory.kinds[c] = "tar"
    same({machine.sh("corelog --version") for machine in inventory.servers}, {a.sh("corelog --version")})
    assert "0.6." not in a.sh("corelog --version")
    passed("an older package is refused, and so is one of another kind")


def grows(inventory, load, a, d):
    before = starts(inventory)
    inventory.add(d, "deb", ["/mnt/one", "/mnt/two"])
    d.mount_drive("first", "/mnt/one")
    d.mount_drive("second", "/mnt/two")
    same(inventory.play("--limit", "d", refusal="Leave out --limit"), 0)

    # At the top of the inventory, where the server that forms a new cluster stands.
    inventory.servers.insert(0, inventory.servers.pop())
    with load:
        inventory.play()
    inventory.servers.append(inventory.servers.pop(0))
    same(restarted(inventory, before), [])
    has(a.sh("corelog cluster health"), "healthy: 6 nodes")
    passed("a new server joins, and no other restarts")


def benchmarks(inventory, b, c, d):
    """All three log in with their nodes' keys. Only the first server has the password of `admin`."""
    for name in ("key", "known_hosts"):
        run("install", "-m", "600", inventory.folder / name, b.root / "opt" / name)
    ssh = "ssh -i /opt/key -o UserKnownHostsFile=/opt/known_hosts"
    generators = " ".join(f"--generator '{ssh} deployer@{NETWORK}.{machine.number} sudo corelog'" for machine in (c, d))
    # A busy host makes a generator late, and the exit code 1.
    output = b.sh(f"corelog bench run {BOOTSTRAP} --topic speed --partitions 6 --rate 100 --duration 4s --out /opt/speed {generators}", code=None)

    assert (b.root / "opt/speed/result.json").exists(), output
    result = json.loads((b.root / "opt/speed/result.json").read_text())
    same([generator["requests_scheduled"] for generator in result["generators"]], [200, 200])
    same(result["end_to_end_latency_us"]["samples"], 400)
    b.sh("corelog topic delete speed")
    passed("two generators, over SSH and with TLS, give one report")


def changes_a_setting(inventory, load, a, b):
    before = starts(inventory)
    inventory.settings["cluster.secrt"] = SECRET
    inventory.play(refusal="did you mean cluster.secret?")
    same(restarted(inventory, before), [])
    del inventory.settings["cluster.secrt"]
    passed("a wrong setting restarts no node")

    a.sh("corelog topic create lonely --partitions 1 --replicas 1")
    a.sh(f"corelog cluster partitions move lonely -p 0:{node_id(b, '/mnt/one')}")
    inventory.settings["broker.num.partitions"] = 5
    with load:
        inventory.play(refusal="corelog_accept_pause=true")
        same(restarted(inventory, before), ["a/corelog"])
        before = starts(inventory)
        a.sh("corelog topic delete lonely")
        inventory.play()
    same(restarted(inventory, before), list(before)[1:])
    same(setting(b, "corelog.toml", "broker.num.partitions"), "5")
    passed("a changed setting stops at the first node that may not stop, and the next run goes on there")


def loses_a_drive(inventory, load, a, c):
    before, lost = starts(inventory), node_id(c, "/mnt/two")
    with load:
        c.sh("kill -STOP $(systemctl show --value -p MainPID corelog@1); umount -l /mnt/two; rm -r /drives/second")
        c.sh("systemctl kill --signal KILL corelog@1; systemctl stop corelog@1")
        has(c.sh("systemctl start corelog@1", code=1), "Assertion failed")
        same(inventory.play(refusal="/mnt/two is not mounted"), 0)
        same(c.sh("ls -A /mnt/two"), "")

        c.mount_drive("spare", "/mnt/two")
        has(c.sh("systemctl start corelog@1", code=1), "Assertion failed")
        same(inventory.play(refusal="corelog_replaced=c:/mnt/two"), 0)
        inventory.play("-e", "corelog_replaced=c:/mnt/two")
    same(node_id(c, "/mnt/two"), lost)
    same(restarted(inventory, before), ["c/corelog@1"])
    passed("a lost drive stops only its node, which rejoins on a new drive once that is confirmed")


def loses_a_server(inventory, load, d):
    lost = [node_id(d, point) for point in inventory.drives[d]]
    with load:
        d.sh("systemctl kill --signal KILL 'corelog*.service'; systemctl stop corelog corelog@1; umount /mnt/one /mnt/two")
        d.sh("dpkg --purge corelog; rm -rf /drives /etc/corelog /etc/systemd/system/corelog* /var/lib/corelog* /var/cache/corelog")
        d.mount_drive("first", "/mnt/one")
        d.mount_drive("second", "/mnt/two")
        same(inventory.play(refusal="corelog_replaced=d:/mnt/one,d:/mnt/two"), 0)
        inventory.play("-e", "corelog_replaced=d:/mnt/one,d:/mnt/two")
    same([node_id(d, point) for point in inventory.drives[d]], lost)
    passed("a server with two drives that was installed again rejoins once that is confirmed")


def gives_up_a_drive(inventory, a, d):
    a.sh(f"corelog cluster remove {node_id(d, '/mnt/one')}")
    until("inactive", lambda: d.unit("ActiveState"), seconds=300)
    d.sh("systemctl disable corelog; umount /mnt/one")
    inventory.drives[d][0] = None
    before = starts(inventory)
    inventory.play()
    same(restarted(inventory, before), [])
    passed("a server goes on without a drive whose node was removed")


def recovers_from_a_stop(inventory, load):
    for machine in inventory.servers:
        machine.sh("systemctl kill --signal KILL 'corelog*.service'; systemctl stop corelog 'corelog@*'")
    inventory.play()
    load.check()
    passed("a run starts a cluster whose nodes are all down")


def refuses_foreign_directories(inventory, c, e):
    inventory.drives[c].reverse()
    same(inventory.play(refusal="belongs to the node c:10292"), 0)
    inventory.drives[c].reverse()

    inventory.servers.append(e)
    same(inventory.play(refusal="belongs to another cluster"), 0)
    inventory.servers.remove(e)
    passed("the directory of another node or another cluster is refused")


def deploys_one_server(inventory, e):
    inventory.servers = []
    inventory.add(e, "deb", [{"mount": "/", "data": "/var/lib/corelog", "cores": "0", "settings": {"rak": "one"}}])
    inventory.play(refusal="did you mean rack?")
    inventory.drives[e][0]["settings"] = {"rack": "one"}
    inventory.play()
    has(e.sh("corelog cluster info --format json"), '"rack": "one"')
    e.sh("corelog topic create greetings; echo hello | corelog produce greetings")

    e.kill()
    e.boot()
    until("hello", lambda: e.sh("corelog consume greetings --exit-at-end", code=None))
    passed("one server forms a cluster, also after a failed attempt, and serves after a boot")

    before = starts(inventory)
    e.mount_drive("second", "/mnt/two")
    inventory.drives[e].append("/mnt/two")
    inventory.play(refusal="corelog_accept_pause=true")
    same(restarted(inventory, before), [])
    inventory.play("-e", "corelog_accept_pause=true")
    has(e.sh("corelog cluster health"), "healthy: 2 nodes")
    assert e.unit("MemoryMax") != "infinity"
    passed("a server gets a further drive, and its first node restarts only if the pause is accepted")


def takes_over_an_installation(inventory, f):
    inventory.servers = []
    inventory.add(f, "deb", ["/"])
    run("cp", next((inventory.scratch / "older").glob("*.deb")), f.root / "opt/corelog.deb")
    f.sh("dpkg --install /opt/corelog.deb; corelog security init")
    settings = f'data = "/var/lib/corelog"\njoin = "f:9292"\npeers.listen = "0.0.0.0:9292"\ncluster.secret = "{SECRET}"'
    f.sh("cat >/etc/corelog/corelog.toml; systemctl restart corelog; corelog ready --wait 120", input=settings)
    f.sh("corelog topic create greetings; echo hello | corelog produce greetings")

    same(inventory.play(refusal="runs, but has no data in /corelog"), 0)
    inventory.drives[f] = [{"mount": "/", "data": "/var/lib/corelog"}]
    inventory.play("-e", "corelog_accept_pause=true")
    same(f.sh("corelog consume greetings --exit-at-end"), "hello")
    same(f.sh("cat /etc/corelog/nodes/0.before-ansible.toml"), settings)
    passed("the role takes over a node of 0.6 that was installed by hand, and upgrades it")


def is_removed(machine):
    machine.sh("dpkg --remove corelog")
    same(machine.unit("MainPID", "corelog@1"), "0")
    same(machine.sh("find /etc/systemd/system -type l -name 'corelog*'"), "")
    passed("a removal of the package stops and disables each node")


def main(scratch):
    # For the sockets of SSH. The test has a mount namespace of its own.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    open_network(NUMBERS)
    inventory = Inventory(scratch)
    with ExitStack() as stack:
        a, b, c, d, e, f = (stack.enter_context(Machine(scratch, name, number, releases=())) for name, number in NUMBERS.items())
        inventory.add(a, "deb", ["/mnt/one"])
        inventory.add(b, "rpm", ["/mnt/one"])
        inventory.add(c, "tar", ["/mnt/one", "/mnt/two"])
        deploys(inventory, a, b, c)

        load = Load(a)
        upgrades(inventory, load, a, c)
        grows(inventory, load, a, d)
        benchmarks(inventory, b, c, d)
        changes_a_setting(inventory, load, a, b)
        loses_a_drive(inventory, load, a, c)
        loses_a_server(inventory, load, d)
        gives_up_a_drive(inventory, a, d)
        recovers_from_a_stop(inventory, load)

        cluster = inventory.servers
        deploys_one_server(inventory, e)
        inventory.servers = cluster
        refuses_foreign_directories(inventory, c, e)
        is_removed(e)
        takes_over_an_installation(inventory, f)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
