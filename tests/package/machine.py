"""A copy of a fresh Debian root that boots systemd, in namespaces and a cgroup of its own.

The kernel's settings and devices are out of its reach. Its network leads to a bridge in the test's own namespace.
"""

import os
import shutil
import signal
import subprocess
from pathlib import Path

from network import NETWORK, RESOLV_CONF, plug_in
from shell import run, until

BOOT = """
set -e
root=$1
hostname "$2"
mount --bind "$root" "$root"
cd "$root"
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom; do cp -a /dev/$device dev; done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount -l /mnt
exec env -i container=other setpriv --bounding-set -sys_module,-sys_time,-sys_boot,-sys_rawio,-syslog \
    /lib/systemd/systemd --unit multi-user.target
"""


class Machine:
    def __init__(self, scratch, name, number, releases=("first", "second")):
        self.name, self.number, self.root = name, number, scratch / f"machine-{name}"
        self.keeper = self.init = None
        mounted = run("findmnt", "-n", "-t", "cgroup2", "-o", "TARGET").splitlines()[0]
        own = Path("/proc/self/cgroup").read_text().split("0::")[-1].strip()
        self.cgroup = Path(mounted + own) / f"corelog-test-{os.getpid()}-{name}"
        shutil.rmtree(self.root, ignore_errors=True)
        run("cp", "-a", scratch / "debian", self.root)
        for release in releases:
            run("cp", "-al", scratch / release, self.root / "opt")
        # Only `serve_ssh` opens that port.
        (self.root / "etc/systemd/system/multi-user.target.wants/ssh.service").unlink()
        for file, text in (
            ("hostname", name),
            ("hosts", "127.0.0.1 localhost"),
            ("resolv.conf", RESOLV_CONF),
        ):
            (self.root / "etc" / file).unlink(missing_ok=True)
            (self.root / "etc" / file).write_text(text + "\n")

    def __enter__(self):
        return self

    def __exit__(self, failed, *_):
        if failed and self.init:
            print((self.root / "boot.log").read_text(), end="")
            print(f"-- the journal of {self.name}\n{self.sh('journalctl -n 40 --no-pager', code=None)}")
        self.kill()
        shutil.rmtree(self.root)

    def boot(self):
        self.cgroup.mkdir()
        enter = f'echo $$ >{self.cgroup}/cgroup.procs && exec "$@"'
        spaces = ["--pid", "--fork", "--kill-child", "--mount", "--uts", "--ipc", "--net", "--cgroup"]
        command = ["sh", "-c", enter, "_", "unshare", *spaces, "sh", "-c", BOOT, "_", self.root, self.name]
        with (self.root / "boot.log").open("w") as log:
            self.keeper = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        children = Path(f"/proc/{self.keeper.pid}/task/{self.keeper.pid}/children")
        self.init = int(until(" ", children.read_text))
        plug_in(self.init, self.number)
        # Until then, a command would still see the files of the host.
        until("systemd", Path(f"/proc/{self.init}/comm").read_text)
        until("active", lambda: self.sh("systemctl is-active --quiet multi-user.target && echo active", code=None))

    def kill(self):
        if self.init and self.keeper.poll() is None:
            os.kill(self.init, signal.SIGKILL)
        if self.keeper:
            self.keeper.wait(timeout=120)
        self.keeper = self.init = None
        for folder, _, _ in os.walk(self.cgroup, topdown=False):
            os.rmdir(folder)

    def sh(self, line, **options):
        """As root of this machine."""
        spaces = ["nsenter", "--target", self.init, "--mount", "--pid", "--uts", "--ipc", "--net"]
        variables = ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"]
        return run(*spaces, "env", "-i", *variables, "sh", "-ec", line, **options)

    def in_network(self, *command, **options):
        """A program of the host, in this machine's network."""
        return run("nsenter", "--target", self.init, "--net", *command, **options)

    def serve_ssh(self, public_key):
        """Lets the user `deployer` log in and use sudo. Returns the machine's line for known_hosts."""
        self.sh("useradd --create-home --password '*' deployer; echo 'deployer ALL=NOPASSWD: ALL' >/etc/sudoers.d/deployer")
        self.sh("mkdir ~deployer/.ssh; cat >~deployer/.ssh/authorized_keys", input=public_key)
        self.sh("systemctl enable --now ssh")
        return f"{NETWORK}.{self.number} {self.sh('cat /etc/ssh/ssh_host_ed25519_key.pub')}"

    def mount_drive(self, drive, point):
        """A drive is a folder of /drives, and is empty when it is first mounted. No boot mounts it."""
        self.sh(f"mkdir -p /drives/{drive} {point}; mount --bind /drives/{drive} {point}")

    def unit(self, key, name="corelog"):
        return self.sh(f"systemctl show {name} --value --property {key}")

    def node_process(self):
        """As the host sees it."""
        return Path("/proc") / (self.cgroup / "system.slice/corelog.service/cgroup.procs").read_text().strip()
