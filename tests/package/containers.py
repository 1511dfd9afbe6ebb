"""The image, the compose file and the StatefulSet's pods, by the steps of docs/containers.md: containers.py SCRATCH

There is no engine and no Kubernetes. The test reads commands, variables, names, ports and mounts from the manual and
the two files, and starts the image with these. Limits of CPU and memory are not applied.
"""

import argparse
import http.client
import os
import re
import shlex
import shutil
import socket
import sys
from pathlib import Path

import yaml
from image import Container, Image
from network import NETWORK
from shell import has, passed, run, same, until

FILES = Path("tuning/packaging/container")
NAMESPACE = "default"


def documented(start):
    """The rest of the manual's command that starts with these words."""
    page = Path("docs/containers.md").read_text().replace("\\\n", "")
    return shlex.split(next(line for line in page.splitlines() if line.startswith(f"$ {start}"))[2 + len(start) :])


def consumed(port, topic):
    return run("kcat", "-C", "-b", f"localhost:{port}", "-t", topic, "-e", "-q")


def serves_http_and_native(node, http_port, native_port):
    for path in ("/", "/metrics"):
        connection = http.client.HTTPConnection("localhost", http_port, timeout=60)
        connection.request("GET", path)
        same(connection.getresponse().status, 200)
    accepts(node, native_port)


def accepts(node, port):
    socket.create_connection((f"{NETWORK}.{node.number}", port), timeout=60).close()


def other_users(image):
    variables = {"CORELOG_INSECURE": "true", "CORELOG_CORES": "1"}
    node = Container(image, "any-user", variables=variables, mounts=[image.volume("any:/var/lib/corelog")], user="1234:0")
    node.exec("corelog", "ready", "--wait", "120")
    same(node.stop(), 0)
    folder = image.home / "of-root"
    folder.mkdir(mode=0o755)
    for mounts, remedy in (([(folder, "/var/lib/corelog", False)], "chown -R 10001:10001"), ([], "writable volume at")):
        refused = Container(image, "denied", variables=variables, mounts=mounts)
        same(refused.wait(), 1)
        has(refused.log(), f"{remedy} /var/lib/corelog/corelog-data")
    passed("any user of group 0 can run the image, and a volume that can't be written is refused with the remedy")


def one_node(image):
    refused = Container(image, "refused")
    same(refused.wait(), 2)
    has(refused.log(), "--insecure")
    parser = argparse.ArgumentParser()
    for option in ("-p", "-v", "-e"):
        parser.add_argument(option, action="append")
    parser.add_argument("--name")
    parser.add_argument("image", choices=[Image.TAG])
    line = parser.parse_args(documented("docker run -d"))

    def start():
        variables = dict(one.split("=", 1) for one in line.e)
        node = Container(image, line.name, variables=variables, ports=line.p, mounts=map(image.volume, line.v))
        node.exec("corelog", "ready", *documented(f"docker exec {line.name} corelog ready"))
        return node

    node = start()
    has(Path(f"/proc/{node.process}/status").read_text(), "Uid:\t10001\t10001")
    has(node.log(), "using the epoll runtime")
    node.exec("corelog", "topic", *documented(f"docker exec {line.name} corelog topic"))
    node.exec(*image.health_check)
    serves_http_and_native(node, 9644, 9192)
    run("kcat", "-P", "-b", "localhost:9092", "-t", "greetings", input="hello\n")
    same(node.stop(), 0)
    node = start()
    same(consumed(9092, "greetings"), "hello")
    same(node.stop(), 0)
    passed("the image serves the host without root or io_uring, stops cleanly, and keeps its records in the volume")


def compose(image):
    services = yaml.safe_load((FILES / "compose.yaml").read_text())["services"]

    def start(name, service):
        same(service["image"], Image.TAG)
        mounts, variables = map(image.volume, service["volumes"]), service["environment"]
        return Container(image, name, service["command"], variables=variables, ports=service["ports"], mounts=mounts)

    def up():
        nodes = [start(*one) for one in services.items()]
        for node, service in zip(nodes, services.values()):
            node.exec(*service["healthcheck"]["test"][1:], "--wait", "120")
        until("healthy: 3 nodes", lambda: run(image.binary, "cluster", "health", code=None))
        return nodes

    nodes = up()
    for index, node in enumerate(nodes):
        serves_http_and_native(node, 9644 + index, 9192 + index)
    nodes[0].exec("corelog", "topic", "create", "orders", "-b", "corelog-2:29092")
    run("kcat", "-P", "-b", "localhost:9093", "-t", "orders", input="book\n")
    same(nodes[0].stop(), 0)
    run("kcat", "-P", "-b", "localhost:9094", "-t", "orders", input="lamp\n")
    same([node.stop() for node in nodes[1:]], [0, 0])
    nodes = up()
    same(consumed(9092, "orders").split(), ["book", "lamp"])
    same([node.stop() for node in nodes], [0, 0, 0])
    passed("the compose file gives three nodes, which serve the host with one stopped, and again at new addresses")


class StatefulSet:
    def __init__(self, image):
        objects = {one["kind"]: one for one in yaml.safe_load_all((FILES / "statefulset.yaml").read_text())}
        self.image, self.home, self.spec = image, image.home, objects["StatefulSet"]["spec"]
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
        path = self.home / "pods" / name / mount["name"]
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
        # In the place of the limit.
        variables["CORELOG_CORES"] = self.container["resources"]["limits"]["cpu"]
        context, service = self.pod["securityContext"], f"{self.spec['serviceName']}.{NAMESPACE}.svc"
        same(f"{context['runAsUser']}:{context['runAsGroup']}", self.image.config["User"])
        mounts = [(self.source(name, one), one["mountPath"], one.get("readOnly")) for one in self.container["volumeMounts"]]
        names = [f"{name}.{service}", service]
        return Container(self.image, name, arguments, variables=variables, mounts=mounts, names=names)

    def answers(self, pod, probe, status):
        get = self.container[probe]["httpGet"]
        port = next(one["containerPort"] for one in self.container["ports"] if one["name"] == get["port"])

        def ask():
            try:
                connection = http.client.HTTPConnection(f"{NETWORK}.{pod.number}", port, timeout=5)
                connection.request("GET", get["path"])
                answer = connection.getresponse()
                return f"status {answer.status}: {answer.read()}"
            except OSError as error:
                return str(error)

        until(f"status {status}", ask)


def stateful_set(image):
    template, keys = StatefulSet(image), image.home / "secret"

    def are_ready():
        for pod in pods:
            template.answers(pod, "readinessProbe", 200)
            pod.exec(*image.health_check)
            accepts(pod, 9192)
        until("healthy: 3 nodes", lambda: pods[2].exec("corelog", "cluster", "health", code=None))

    run(image.binary, "security", "init", "--dir", keys)
    pods = [template.start(template.names[0])]
    for probe, status in (("startupProbe", 200), ("livenessProbe", 200), ("readinessProbe", 503)):
        template.answers(pods[0], probe, status)
    pods += map(template.start, template.names[1:])
    are_ready()
    pods[0].exec("corelog", "topic", "create", "orders")
    pods[1].exec("corelog", "produce", "orders", input="book\n")
    for replaced in ([2], [0, 1, 2]):
        for index in replaced:
            same(pods[index].stop(), 0)
        for index in replaced:
            pods[index] = template.start(template.names[index])
        are_ready()
    has(pods[2].exec("corelog", "user", "create", "billing"), "billing")

    # A client in another pod, by the name of the Service.
    consume = ["consume", "orders", "--exit-at-end", "-b", f"corelog.{NAMESPACE}.svc:9092"]
    (keys / "client.properties").chmod(0o644)
    client = Container(image, "client", [*consume, "-F", f"{keys}/client.properties"], mounts=[(keys, str(keys), True)])
    same((client.wait(), client.log()), (0, "book\n"))
    stranger = Container(image, "stranger", consume)
    assert stranger.wait() != 0
    has(stranger.log(), "TLS")
    passed("the StatefulSet's pods form a secure cluster, answer their probes, and come back at new addresses")


with Image(Path(sys.argv[1]) / "containers", FILES / "Containerfile") as built:
    one_node(built)
    other_users(built)
    compose(built)
    stateful_set(built)
