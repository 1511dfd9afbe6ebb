"""The image as Podman builds it, and its command in namespaces, with a root that is read-only and Docker's seccomp filter."""

import itertools
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

from network import RESOLV_CONF, open_network, plug_in, publish
from shell import run, until

# Waits for its network. Arguments: root, host name, three for each mount, `--`, and the command.
START = """
set -e
read -r _
root=$1
hostname "$2"
mount --bind -o ro "$root" "$root"
mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
for device in null random urandom; do mount --bind /dev/$device "$root/dev/$device"; done
shift 2
while [ "$1" != -- ]; do mount --bind -o "$3" "$1" "$root$2"; shift 3; done
shift
exec /usr/bin/python3 tests/compat/like_docker.py "$@"
"""


class Image:
    TAG = "localhost/corelog"

    def __init__(self, home, containerfile):
        self.home, self.names, self.numbers, self.containers = home, {}, itertools.count(2), []
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir()
        # The test has a namespace of its own for mounts, so Podman leaves nothing on the host.
        for folder in ("/run", "/dev/shm", "/var/lib/containers"):
            Path(folder).mkdir(exist_ok=True)
            run("mount", "-t", "tmpfs", "tmpfs", folder)
        podman = ["podman", "--root", home / "store", "--storage-driver=vfs", "--cgroup-manager=cgroupfs"]
        # Docker's old builder skips no stage before the target.
        options = ["--format=docker", "--skip-unused-stages=false", "--pull=never", "--target=prebuilt"]
        run(*podman, "build", "--tag", self.TAG, "--file", containerfile, *options, "target/packages/image")
        (details,) = json.loads(run(*podman, "image", "inspect", self.TAG))
        self.config, self.health_check = details["Config"], details["Healthcheck"]["Test"][1:]
        self.files = Path(run(*podman, "image", "mount", self.TAG))
        self.binary = self.files / self.config["Entrypoint"][0][1:]
        open_network(self.names)

    def __enter__(self):
        return self

    def __exit__(self, failed, *_):
        for container in self.containers:
            if container.keeper.poll() is None:
                container.stop(signal.SIGKILL)
                if failed:
                    print(f"-- the log of {container.root.name}\n{container.log()[-3000:]}")
            container.wait()
        shutil.rmtree(self.home, ignore_errors=True)

    def volume(self, text):
        """A mount for NAME:PATH. A new volume is a copy of what the image has there, with its owner."""
        name, path = text.split(":")
        assert path in self.config["Volumes"], path
        folder = self.home / f"volume-{name}"
        if not folder.exists():
            run("cp", "-a", self.files / path[1:], folder)
        return folder, path, False


class Container:
    """Each gets a new address. `mounts` are (source, path, is read-only), and `ports` are as for `docker run -p`."""

    def __init__(self, image, name, command=None, *, variables=None, mounts=(), ports=(), names=None, user=None):
        self.number, config = next(image.numbers), image.config
        self.root, self.proxies = image.home / f"{name}-{self.number}", []
        binds = self.prepare(image, mounts)
        user, group = (user or config["User"]).split(":")
        variables = [*config["Env"], *(f"{key}={value}" for key, value in (variables or {}).items())]
        self.enter = [f"--setuid={user}", f"--setgid={group}"]
        self.environment = dict(one.split("=", 1) for one in variables)
        inside = ["env", "-i", *variables, shutil.which("unshare"), f"--root={self.root}", f"--wd={config['WorkingDir']}"]
        inside += [*self.enter, *config["Entrypoint"], *(command or config["Cmd"])]
        spaces = ["unshare", "--pid", "--fork", "--kill-child", "--mount", "--uts", "--ipc", "--net"]
        with self.root.with_suffix(".log").open("w") as log:
            line = [*spaces, "sh", "-c", START, "_", self.root, name, *binds, "--", *inside]
            self.keeper = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=log, stderr=log)
        self.process = int(until(" ", Path(f"/proc/{self.keeper.pid}/task/{self.keeper.pid}/children").read_text))
        image.containers.append(self)
        plug_in(self.process, self.number)
        image.names.update(dict.fromkeys(names or [name], self.number))
        for host, port, inner in (one.split(":") for one in ports):
            self.proxies.append(publish(host, port, self.number, inner))
        self.keeper.stdin.write(b"\n")
        self.keeper.stdin.close()
        # An engine returns once the command runs.
        until("True", lambda: str(self.keeper.poll() is not None or self.program() == "corelog"))

    def program(self):
        return run("cat", f"/proc/{self.process}/comm", code=None)

    def prepare(self, image, mounts):
        run("cp", "-al", image.files, self.root)
        self.root.chmod(0o755)
        for folder in ("proc", "sys", "dev"):
            (self.root / folder).mkdir(exist_ok=True)
        for device in ("null", "random", "urandom"):
            (self.root / "dev" / device).touch()
        for file, text in (("etc/hosts", "127.0.0.1 localhost"), ("etc/resolv.conf", RESOLV_CONF)):
            (self.root / file).write_text(text + "\n")
        binds, above = [], {"/": self.root}
        for source, path, is_read_only in mounts:
            parent = max((one for one in above if Path(path).is_relative_to(one)), key=len)
            point = above[parent] / Path(path).relative_to(parent)
            if source.is_dir():
                point.mkdir(parents=True, exist_ok=True)
            else:
                point.touch()
            above[path] = source
            binds += [source, path, "ro" if is_read_only else "rw"]
        return binds

    def log(self):
        return self.root.with_suffix(".log").read_text()

    def exec(self, *command, **options):
        variables = (f"{key}={value}" for key, value in self.environment.items())
        enter = [shutil.which("nsenter"), "--target", self.process, "--mount", "--pid", "--uts", "--net", "--root", "--wd"]
        return run("env", "-i", *variables, *enter, *self.enter, *command, **options)

    def wait(self):
        code = self.keeper.wait(timeout=120)
        for proxy in self.proxies:
            proxy.kill()
            proxy.wait()
        return code

    def stop(self, by=signal.SIGTERM):
        os.kill(self.process, by)
        return self.wait()
