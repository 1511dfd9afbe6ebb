"""An inventory of test machines, and runs of the playbooks in tuning/ansible on it."""

import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

from network import NETWORK
from shell import has, run

PLAYBOOKS = Path(__file__).resolve().parents[2] / "tuning/ansible"
PATTERNS = {"deb": "*.deb", "rpm": "*.rpm", "tar": "*.tar.gz"}
SECRET = "the secret of the inventory"


class Inventory:
    def __init__(self, scratch):
        self.scratch, self.folder = scratch, scratch / "inventory"
        self.release = "older"
        self.servers, self.kinds, self.drives = [], {}, {}
        self.settings = {"cluster.secret": SECRET, "log.journal_file_bytes": "32MiB"}
        # A join token begins with the first of these.
        self.secrets = {"corelog1.", "PRIVATE KEY", SECRET}
        self.run_count = 0
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / "key")

    def add(self, machine, kind, drives):
        machine.boot()
        # Only this keeps the role from tuning the host of the test.
        machine.sh("systemd-detect-virt --container")
        with (self.folder / "known_hosts").open("a") as known:
            print(machine.serve_ssh((self.folder / "key.pub").read_text()), file=known)
        self.servers.append(machine)
        self.kinds[machine], self.drives[machine] = kind, drives

    def write(self):
        hosts = {
            machine.name: {
                "ansible_host": f"{NETWORK}.{machine.number}",
                "corelog_address": machine.name,
                "corelog_package": str(next((self.scratch / self.release).glob(PATTERNS[self.kinds[machine]]))),
                "corelog_drives": self.drives[machine],
            }
            for machine in self.servers
        }
        shared = {
            "ansible_user": "deployer",
            "ansible_ssh_private_key_file": str(self.folder / "key"),
            "ansible_ssh_common_args": f"-F /dev/null -o UserKnownHostsFile={self.folder}/known_hosts",
            "corelog_settings": self.settings,
        }
        (self.folder / "hosts.json").write_text(json.dumps({"corelog": {"hosts": hosts, "vars": shared}}))

    def play(self, *flags, playbook="deploy.yml", refusal=None):
        """Returns the number of changes. The run must fail if it has a `refusal`, and never print a secret."""
        self.write()
        self.run_count += 1
        log, since = self.folder / f"run-{self.run_count}.log", time.monotonic()
        command = [self.scratch / "ansible/bin/ansible-playbook", "-i", self.folder / "hosts.json", "-vvv", "--diff"]
        # The path of a socket has at most 107 bytes.
        variables = {"ANSIBLE_HOME": str(self.folder), "ANSIBLE_SSH_CONTROL_PATH_DIR": "/run/ssh", "LC_ALL": "C.UTF-8"}
        with log.open("w") as file:
            ended = subprocess.run(
                [*command, playbook, *flags],
                cwd=PLAYBOOKS,
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                timeout=1800,
                check=False,
            )

        output = log.read_text()
        assert (ended.returncode != 0) == bool(refusal), f"exit code {ended.returncode}, see {log}:\n{output[-4000:]}"
        if refusal:
            failures = re.findall(r"^(?:fatal|failed): .*?(?=^\S)", output, re.MULTILINE | re.DOTALL)
            has(" ".join(" ".join(failures).split()), refusal)

        passwords = [machine.root / "var/lib/corelog-security/admin.password" for machine in self.servers]
        self.secrets |= {path.read_text().strip() for path in passwords if path.exists()}
        assert not any(secret in output for secret in self.secrets), f"{log} has a secret"

        changes = sum(int(count) for count in re.findall(r" changed=(\d+) ", output))
        print(f"    {' '.join([playbook, *flags])}: {changes} changes in {time.monotonic() - since:.0f} s")
        return changes
