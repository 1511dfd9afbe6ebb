"""Each package on a machine of its own, by the steps of docs/install.md: packages.py SCRATCH KIND…"""

import ctypes
import json
import os
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from machine import Machine
from network import NETWORK, open_network
from shell import has, passed, run, same, until

SETTINGS = "/etc/corelog/corelog.toml"
UNPACK = "cd /opt/{0} && tar -xzf corelog-*.tar.gz && cd corelog-*/"
INSTALL = {
    "deb": "cd /opt/{0} && apt install -y ./corelog_*.deb",
    # Debian's rpm knows nothing of what dpkg has installed.
    "rpm": "rpm --upgrade --nodeps /opt/{0}/corelog-*.rpm",
    "tar": UNPACK + " && ./install",
}
REMOVE = {"deb": "apt remove -y corelog", "rpm": "rpm --erase corelog", "tar": "/opt/second/corelog-*/install --remove"}
WATCHDOG_SECONDS = 8
PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_FOR_THREADS = 0x4206, 0x4207, 0x4000_0000


def configure(machine, *lines):
    """Before the first section."""
    path = machine.root / SETTINGS[1:]
    path.write_text("".join(f"{line}\n" for line in lines) + path.read_text())


def serves(machine):
    until("serves clients at", lambda: machine.unit("StatusText"))
    same(machine.unit("ActiveState"), "active")


def has_its_records(machine):
    serves(machine)
    same(machine.sh("corelog consume greetings --exit-at-end"), "hello")


def runs_without_installing(machine):
    serve = "bin/corelog serve --data /opt/tried --cores 1 >/opt/out 2>&1 &"
    job = "echo hello | bin/corelog produce greetings >&2 && bin/corelog consume greetings --exit-at-end"
    ready = "timeout 120 sh -c 'until grep -qs \"is ready\" /opt/out; do sleep 0.2; done'"
    same(machine.sh(f"{UNPACK.format('first')}; {serve} {ready}; {job}; kill $!; wait $!; rm -r /opt/tried"), "hello")
    passed("tar: serves, produces and consumes where it is unpacked")


def installs(machine, kind):
    machine.sh(INSTALL[kind].format("first"))
    same(machine.unit("ActiveState"), "active")
    until("node 1 serves clients at 127.0.0.1:9092", lambda: machine.unit("StatusText"))
    sockets = [line.split()[3] for line in machine.in_network("ss", "-Hltn").splitlines()]
    assert "127.0.0.1:9092" in sockets and all(one.startswith("127.0.0.1:") for one in sockets), sockets
    machine.sh("echo hello | setpriv --reuid nobody --regid nogroup --clear-groups corelog produce greetings")
    same(machine.in_network("kcat", "-C", "-b", "127.0.0.1:9092", "-t", "greetings", "-e", "-q"), "hello")
    owners = machine.sh(f"stat -c '%U:%G %a' /var/lib/corelog /var/lib/corelog-security /etc/corelog {SETTINGS}")
    same(owners.splitlines(), ["corelog:corelog 700", "corelog:corelog 755", "root:root 755", "root:corelog 640"])
    same(machine.sh("find /var/lib/corelog -perm /077 -o ! -user corelog"), "")
    same(machine.sh("systemd-analyze verify --man=no corelog.service corelog@1.service corelog-tune.service corelog-mirror.service 2>&1"), "")
    same(machine.sh("systemctl is-enabled corelog corelog-tune corelog-mirror", code=None).split(), ["enabled", "disabled", "disabled"])
    share = machine.root / ("usr/local/share" if kind == "tar" else "usr/share")
    has(run("man", "-M", share / "man", "corelog-topic-create"), "partitions")
    has(machine.sh(f"bash -c '. /{share.relative_to(machine.root)}/bash-completion/completions/corelog; complete -p'"), "corelog")
    assert list(share.glob("zsh/*/_corelog")) and (share / "fish/vendor_completions.d/corelog.fish").exists()
    assert (share / "doc/corelog/docs/reference/settings.md").exists()
    passed(f"{kind}: installs a running service on loopback, with man pages and completions")


def mirrors(machine):
    ports = "--listen-kafka 127.0.0.1:19092 --listen-http 127.0.0.1:19644 --listen-native off"
    machine.sh(f"systemd-run --unit source --service-type notify corelog serve --data /opt/source --cores 1 {ports}")
    machine.sh("echo lamp | corelog produce far -b 127.0.0.1:19092")
    for side, port in [("source", 19092), ("destination", 9092)]:
        machine.sh(f"echo bootstrap.servers=127.0.0.1:{port} >/etc/corelog/mirror-{side}.properties")
    machine.sh("cd /etc/corelog; echo CORELOG_MIRROR_TOPICS=far >mirror.env; chown root:corelog mirror*; chmod 640 mirror*")
    machine.sh("systemctl start corelog-mirror")
    until("lamp", lambda: machine.sh("corelog consume far --exit-at-end; journalctl -u corelog-mirror -n 5", code=None))
    machine.sh("systemctl stop corelog-mirror source && rm -r /opt/source /etc/corelog/mirror* && corelog topic delete far")
    passed("the mirror runs as a service")


def upgrades(machine, kind):
    configure(machine, "cores = 1", 'log.journal_file_bytes = "32MiB"')
    settings, process = machine.sh(f"cat {SETTINGS}"), machine.unit("MainPID")
    has(machine.sh(INSTALL[kind].format("second")), "systemctl restart corelog")
    same(machine.unit("MainPID"), process)
    same(machine.sh("find /usr -path '*corelog*' -perm /022"), "")
    has(os.readlink(machine.node_process() / "exe"), "(deleted)")
    machine.sh("systemctl restart corelog")
    same(machine.sh(f"cat {SETTINGS}"), settings)
    has(machine.sh("journalctl -u corelog -n 20"), "1 core,")
    has_its_records(machine)
    machine.kill()
    machine.boot()
    has_its_records(machine)
    passed(f"{kind}: an upgrade keeps data and settings and stops nothing; the service starts at boot")


def is_secured_by_root(machine):
    machine.sh("corelog security init")
    configure(machine, "security.certificate_seconds = 20")
    machine.sh("systemctl restart corelog")
    has_its_records(machine)
    machine.in_network("kcat", "-L", "-b", "127.0.0.1:9092", "-m", "2", code=1)
    certificate = machine.root / "var/lib/corelog-security/node.pem"
    before = certificate.read_text()
    until("True", lambda: str(certificate.read_text() != before))
    has_its_records(machine)
    same(machine.sh("cd /etc/corelog; stat -L -c %a authority.pem node.address node.pem").split(), ["644", "644", "600"])
    machine.sh(f"sed -i /certificate_seconds/d {SETTINGS}")
    passed("security init by root: the service takes the keys, and renews its certificate")


def an_earlier_layout_is_migrated(machine):
    machine.sh("systemctl stop corelog; find /etc/corelog -type l -delete; chown corelog:corelog /etc/corelog")
    machine.sh("mv /var/lib/corelog-security/* /etc/corelog; rmdir /var/lib/corelog-security; systemctl start corelog")
    same(machine.sh("stat -c %U /etc/corelog /var/lib/corelog-security/node.pem").split(), ["root", "corelog"])
    has_its_records(machine)
    passed("a start moves the keys out of /etc/corelog, and gives it to root")


def shorten_watchdog(machine):
    same(machine.unit("WatchdogUSec"), "1min")
    folder = "/run/systemd/system/corelog.service.d"
    machine.sh(f"mkdir {folder}; printf '[Service]\\nWatchdogSec={WATCHDOG_SECONDS}\\n' >{folder}/short.conf")
    machine.sh("systemctl daemon-reload")


def a_stuck_core_is_restarted(machine):
    shorten_watchdog(machine)
    machine.sh("systemctl restart corelog")
    serves(machine)
    threads = (machine.node_process() / "task").iterdir()
    core = min(int(one.name) for one in threads if (one / "comm").read_text().startswith("core-0"))
    libc = ctypes.CDLL(None)
    same([libc.ptrace(request, core, None, None) for request in (PTRACE_SEIZE, PTRACE_INTERRUPT)], [0, 0])
    try:
        os.waitpid(core, WAIT_FOR_THREADS)
        until("core 0 makes no progress", lambda: machine.unit("StatusText"))
        until("Watchdog timeout", lambda: machine.sh("journalctl -u corelog"))
    except BaseException:
        os.kill(core, 9)
        raise
    finally:
        # A traced thread stays until its tracer has heard of its end.
        os.waitpid(core, WAIT_FOR_THREADS)
    until("1", lambda: machine.unit("NRestarts"))
    has_its_records(machine)
    machine.sh("rm -r /run/systemd/system/corelog.service.d; systemctl daemon-reload; systemctl restart corelog")
    passed("the watchdog restarts a node whose core is stuck")


def is_removed(machine, kind):
    for remove in [REMOVE[kind]] + ["apt purge -y corelog"] * (kind == "deb"):
        machine.sh(remove)
        same([machine.unit("LoadState"), machine.unit("MainPID")], ["not-found", "0"])
        same(machine.sh("find /usr /etc/systemd -name 'corelog*' ! -type d"), "")
        machine.sh("test -e /var/lib/corelog/node.json -a -e /etc/corelog/authority.key")
        same((machine.root / SETTINGS[1:]).exists(), kind != "rpm" and "purge" not in remove)
        machine.sh(INSTALL[kind].format("second"))
        has_its_records(machine)
    passed(f"{kind}: a removal keeps data and keys, and the next installation serves them")


def a_refused_start_is_told(machine, kind):
    machine.sh(REMOVE[kind])
    configure(machine, "mistyped = 1")
    has(machine.sh(INSTALL[kind].format("second") + " 2>&1"), "the service did not start")
    has(machine.sh("journalctl -u corelog"), "mistyped")
    machine.sh(f"sed -i /mistyped/d {SETTINGS}; systemctl start corelog")
    has_its_records(machine)
    passed(f"{kind}: a start that is refused is told, and doesn't fail the installation")


def a_service_made_by_hand_is_told(machine, kind):
    machine.sh(REMOVE[kind])
    by_hand = "/etc/systemd/system/corelog.service"
    unit = "[Service]\nExecStart=/bin/sleep 600\n[Install]\nWantedBy=multi-user.target\n"
    (machine.root / by_hand[1:]).write_text(unit)
    machine.sh("systemctl daemon-reload; systemctl enable --now corelog")
    told = machine.sh(INSTALL[kind].format("second") + " 2>&1")
    has(told, f"{by_hand} hides")
    same(told.count(" hides "), 1)
    has(told, "still runs the version before")
    machine.sh(f"rm {by_hand}; systemctl reenable corelog; systemctl restart corelog")
    same(machine.sh("systemctl is-enabled corelog"), "enabled")
    has_its_records(machine)
    passed(f"{kind}: a service that was made by hand is told, and the advice replaces it")


def form_a_cluster(a, b, c):
    """Only /etc/hosts knows `a`, and only the name server knows the others."""
    for machine in (a, b, c):
        machine.sh(f"echo '{NETWORK}.{a.number} a' >>/etc/hosts")
        configure(machine, 'join = "a:9292,b:9292,c:9292"')
    a.sh("systemctl restart corelog")
    token = a.sh("corelog security token")
    for machine in (b, c):
        # The keys are those of `is_secured_by_root`. A new machine has none.
        machine.sh("systemctl stop corelog; find /var/lib/corelog-security -type f -delete")
        machine.sh("find /var/lib/corelog -mindepth 1 -delete")
        configure(machine, f'security.token = "{token}"', 'security.dir = "/etc/corelog"')
        machine.sh("systemctl start corelog")
    until("healthy: 3 nodes", lambda: a.sh("corelog cluster health", code=None))
    b.sh("corelog topic create orders --replicas 3 && echo book | corelog produce orders")
    same(c.sh("corelog consume orders --exit-at-end"), "book")
    has_its_records(a)
    for machine in (a, b, c):
        maps = (machine.node_process() / "maps").read_text()
        assert ".so" not in maps, maps
    passed("the three packages form a secure cluster, by names from /etc/hosts and DNS, and load no library")


def a_long_start_is_left_alone(a, b, c):
    def voters():
        return f"{len(json.loads(a.sh('cat /var/lib/corelog/member.json')).get('voters', []))} voters"

    # Just after the others have joined, the first node is still the whole controller quorum, and would wait for nobody.
    until("3 voters", voters)
    for machine in (a, b, c):
        machine.sh("systemctl stop corelog")
    shorten_watchdog(a)
    a.sh("systemctl start corelog")
    process, since = a.unit("MainPID"), time.monotonic()
    while time.monotonic() < since + 1.5 * WATCHDOG_SECONDS:
        has(a.unit("StatusText"), "waits for")
        time.sleep(1)
    b.sh("systemctl start corelog")
    serves(a)
    same([a.unit("MainPID"), a.unit("NRestarts")], [process, "0"])
    passed("the watchdog leaves a node alone that waits for the others, and the status says so")


def main(scratch, kinds):
    open_network({"b": 12, "c": 13})
    with ExitStack() as stack:
        machines = []
        for number, name, kind in zip((11, 12, 13), "abc", kinds):
            machine = stack.enter_context(Machine(scratch, name, number))
            machines.append(machine)
            machine.boot()
            if kind == "tar":
                runs_without_installing(machine)
            installs(machine, kind)
            mirrors(machine)
            upgrades(machine, kind)
            is_secured_by_root(machine)
            an_earlier_layout_is_migrated(machine)
            if kind == kinds[0]:
                a_stuck_core_is_restarted(machine)
            is_removed(machine, kind)
            if kind == kinds[0]:
                a_refused_start_is_told(machine, kind)
                a_service_made_by_hand_is_told(machine, kind)
        if len(machines) == 3:
            form_a_cluster(*machines)
            a_long_start_is_left_alone(*machines)


main(Path(sys.argv[1]), sys.argv[2:])
