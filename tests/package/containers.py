"""The image, the compose file and the StatefulSet's pods, by the steps of docs/containers.md: containers.py SCRATCH

Podman gets a store of its own. It runs without cgroups, so limits of CPU and memory are not tried. There is no
Kubernetes: each pod is a container with the template's arguments, user, mounts and name, and the test sends its probes.
"""

import http.client
import os
import re
import resource
import shlex
import shutil
import sys
from pathlib import Path

import yaml
from shell import has, passed, run, same, until

FILES = Path("packaging/container")
NAMESPACE = "default"


def isolate(home):
    """The test has namespaces of its own for mounts and the network."""
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir()
    for folder in ("/run", "/dev/shm", "/var/lib/containers"):
        Path(folder).mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", folder)
    files, processes = (resource.getrlimit(one)[1] for one in (resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC))
    (home / "containers.conf").write_text(
        f'[containers]\ncgroups = "disabled"\nlog_driver = "k8s-file"\n'
        f'default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]\n'
        f'[engine]\nruntime = "crun"\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\n'
        f'[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "{home}/networks"\n'
    )
    (home / "storage.conf").write_text(f'[storage]\ndriver = "vfs"\nrunroot = "/run/store"\ngraphroot = "{home}/store"\n')
    os.environ.update(CONTAINERS_CONF=str(home / "containers.conf"), CONTAINERS_STORAGE_CONF=str(home / "storage.conf"))


def podman(*arguments, **options):
    return run("podman", *arguments, **options)


def logs(name):
    return podman("logs", name, code=None)


def documented(start):
    """The command of the manual that starts with these words."""
    page = Path("docs/containers.md").read_text().replace("\\\n", "")
    return shlex.split(next(line for line in page.splitlines() if line.startswith(f"$ {start}"))[2:])[1:]


def consumed(port, topic):
    return run("kcat", "-C", "-b", f"localhost:{port}", "-t", topic, "-e", "-q")


def one_node():
    has(podman("run", "--rm", "localhost/corelog", code=2), "--insecure")
    line = documented("docker run -d")
    podman(*line)
    until("is ready", lambda: logs("corelog"))
    status = Path(f"/proc/{podman('inspect', '--format', '{{.State.Pid}}', 'corelog')}/status").read_text()
    has(status, "Uid:\t10001\t10001")
    podman(*documented("docker exec corelog corelog topic create"))
    run("kcat", "-P", "-b", "localhost:9092", "-t", "greetings", input="hello\n")
    print(next(line for line in logs("corelog").splitlines() if line.endswith("runtime")))
    podman("stop", "corelog")
    same(podman("inspect", "--format", "{{.State.ExitCode}}", "corelog"), "0")
    podman("rm", "corelog")
    podman(*line)
    until("is ready", lambda: logs("corelog"))
    same(consumed(9092, "greetings"), "hello")
    podman("rm", "--force", "--volumes", "corelog")
    passed("the image serves the host without root, stops cleanly, and keeps its records in the volume")


def compose():
    def tool(*arguments):
        run("podman-compose", "-p", "corelog", "-f", FILES / "compose.yaml", *arguments)

    def is_healthy():
        health = ["exec", names[0], "corelog", "cluster", "health", "-b", "corelog-1:29092"]
        until("healthy: 3 nodes", lambda: podman(*health, code=None))

    names = [f"corelog_corelog-{number}_1" for number in (1, 2, 3)]
    tool("up", "-d")
    is_healthy()
    podman("exec", names[0], "corelog", "topic", "create", "orders", "-b", "corelog-1:29092")
    run("kcat", "-P", "-b", "localhost:9093", "-t", "orders", input="book\n")
    podman("healthcheck", "run", names[1])
    podman("stop", names[0])
    run("kcat", "-P", "-b", "localhost:9094", "-t", "orders", input="lamp\n")
    tool("down")
    tool("up", "-d")
    is_healthy()
    same(consumed(9092, "orders").split(), ["book", "lamp"])
    tool("down")
    passed("the compose file gives three nodes, which serve the host with one stopped, and after down and up")


class StatefulSet:
    def __init__(self, home):
        objects = {one["kind"]: one for one in yaml.safe_load_all((FILES / "statefulset.yaml").read_text())}
        self.home, self.spec = home, objects["StatefulSet"]["spec"]
        self.pod = self.spec["template"]["spec"]
        (self.container,) = self.pod["containers"]
        name = objects["StatefulSet"]["metadata"]["name"]
        self.names = [f"{name}-{number}" for number in range(self.spec["replicas"])]
        # The test starts all pods at once, and their names resolve at once.
        same(self.spec["podManagementPolicy"], "Parallel")
        same(objects["Service"]["spec"]["publishNotReadyAddresses"], True)
        same(objects["Service"]["metadata"]["name"], self.spec["serviceName"])
        labels = self.spec["template"]["metadata"]["labels"]
        same(objects["Service"]["spec"]["selector"], labels)
        same(objects["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"], labels)

    def source(self, name, mount):
        """As the kubelet makes it: root's, and open to fsGroup."""
        volume = next((one for one in self.pod["volumes"] if one["name"] == mount["name"]), {})
        path = self.home / name / mount["name"]
        if "emptyDir" in volume:
            shutil.rmtree(path, ignore_errors=True)
        path.mkdir(parents=True, exist_ok=True)
        mode = 0o2775
        if "secret" in volume:
            path, mode = path / mount["subPath"], volume["secret"]["defaultMode"]
            shutil.copy(self.home / "secret" / mount["subPath"], path)
        os.chown(path, 0, self.pod["securityContext"]["fsGroup"])
        path.chmod(mode)
        return path

    def start(self, name):
        fields = {"metadata.name": name, "metadata.namespace": NAMESPACE}
        variables = {one["name"]: fields[one["valueFrom"]["fieldRef"]["fieldPath"]] for one in self.container["env"]}
        arguments = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], one) for one in self.container["args"]]
        service, context = f"{self.spec['serviceName']}.{NAMESPACE}.svc", self.pod["securityContext"]
        options = [f"--name={name}", f"--hostname={name}", "--network=pods"]
        options += [f"--network-alias={name}.{service}", f"--network-alias={service}"]
        options += [f"--user={context['runAsUser']}:{context['runAsGroup']}", "--cap-drop=ALL"]
        options += ["--read-only", "--read-only-tmpfs=false", "--security-opt=no-new-privileges"]
        options += [f"--env={key}={value}" for key, value in variables.items()]
        # In the place of the limit.
        options += [f"--env=CORELOG_CORES={self.container['resources']['limits']['cpu']}"]
        for mount in self.container["volumeMounts"]:
            access = "ro" if mount.get("readOnly") else "rw"
            options.append(f"--volume={self.source(name, mount)}:{mount['mountPath']}:{access}")
        podman("run", "-d", *options, self.container["image"], *arguments)

    def address(self, name):
        return podman("inspect", "--format", "{{.NetworkSettings.Networks.pods.IPAddress}}", name)

    def answers(self, name, probe, status):
        get = self.container[probe]["httpGet"]
        port = next(one["containerPort"] for one in self.container["ports"] if one["name"] == get["port"])
        address = self.address(name)

        def ask():
            try:
                connection = http.client.HTTPConnection(address, port, timeout=5)
                connection.request("GET", get["path"])
                answer = connection.getresponse()
                return f"status {answer.status}: {answer.read()}"
            except OSError as error:
                return str(error)

        until(f"status {status}", ask)


def stateful_set(home):
    pods = StatefulSet(home)
    first, second, third = pods.names
    run("target/packages/image/system/usr/bin/corelog", "security", "init", "--dir", home / "secret")
    podman("network", "create", "pods")
    pods.start(first)
    for probe, status in (("startupProbe", 200), ("livenessProbe", 200), ("readinessProbe", 503)):
        pods.answers(first, probe, status)
    pods.start(second)
    pods.start(third)
    for name in pods.names:
        pods.answers(name, "readinessProbe", 200)
    podman("exec", first, "corelog", "topic", "create", "orders")
    podman("exec", "-i", second, "corelog", "produce", "orders", input="book\n")
    before = [pods.address(name) for name in pods.names]
    for replaced in ([third], pods.names):
        podman("rm", "--force", *replaced)
        for name in replaced:
            pods.start(name)
        for name in replaced:
            pods.answers(name, "readinessProbe", 200)
        until("healthy: 3 nodes", lambda: podman("exec", third, "corelog", "cluster", "health", code=None))
    assert not set(before) & {pods.address(name) for name in pods.names}
    # A client in another pod, by the name of the Service.
    client = ["run", "--rm", "--network=pods", "--user=0", f"--volume={home}/secret:{home}/secret:ro", "localhost/corelog"]
    consume = ["consume", "orders", "--exit-at-end", "-b", f"corelog.{NAMESPACE}.svc:9092"]
    same(podman(*client, *consume, "-F", home / "secret/client.properties"), "book")
    has(podman(*client, *consume, code=None), "TLS")
    passed("the StatefulSet's pods form a secure cluster, answer their probes, and come back at new addresses")


def main(home):
    isolate(home)
    try:
        build = ["--tag", "localhost/corelog", "--file", FILES / "Containerfile", "--build-arg", "FILES=prebuilt"]
        podman("build", *build, "target/packages/image")
        print("the image has", podman("images", "--format", "{{.Size}}", "localhost/corelog"))
        one_node()
        compose()
        stateful_set(home)
    except BaseException:
        for name in podman("ps", "--all", "--format", "{{.Names}}").split():
            print(f"-- the log of {name}\n{logs(name)[-3000:]}")
        raise
    finally:
        podman("rm", "--all", "--force", "--time", "0", code=None)
        shutil.rmtree(home, ignore_errors=True)


main(Path(sys.argv[1]) / "containers")
