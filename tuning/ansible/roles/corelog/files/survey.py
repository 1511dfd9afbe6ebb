"""Divides a server between its nodes, and prints their state as JSON. It changes nothing.

The only argument is a JSON object with the server's variables: see tasks/survey.yml. This is not a
command of corelog, because it runs before the package is installed, and also with version 0.6.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

# The ports of neighbouring nodes lie this far apart. A node takes two per core, for up to 256 cores.
PORT_STEP = 1000
# The ports of a further node would be among those that the kernel gives to clients, from 32,768 on.
DRIVES_MAX = 23
# The lines of the package's own corelog.toml, without its comments.
PACKAGE_SETTINGS = {'data = "/var/lib/corelog"', "[broker]"}


def main(server: dict) -> None:
    program = shutil.which("corelog", path="/usr/local/bin:/usr/bin")
    drives = server["drives"]
    nodes = [plan_node(server, index, drive) for index, drive in enumerate(drives) if drive]
    for node in nodes:
        node.update(read_state(node))

    refusals = [refusal for node in nodes if (refusal := find_refusal(node))]
    mounts = [os.path.realpath(node["mount"]) for node in nodes]
    if not nodes or len(drives) > DRIVES_MAX or len(set(mounts)) < len(mounts):
        refusals.append(f"corelog_drives must name 1 to {DRIVES_MAX} different mount points")

    if program and not refusals:
        cpus = parse_cpus(server["cores"]) or propose_cpus(program, nodes)
        for node in nodes:
            node["cpus"] = node["cpus"] or share_of(cpus, node["index"], len(drives))

    clusters = [read_text("/etc/corelog/cluster-id").strip()] + [node["cluster"] for node in nodes]
    report = {
        "program": program,
        "nodes": nodes,
        "clusters": sorted(set(filter(None, clusters))),
        "refusals": refusals,
    }
    print(json.dumps(report))


def plan_node(server: dict, index: int, drive: dict) -> dict:
    """Returns the unit, paths and ports of the node of a drive. The first node is the package's own service."""
    address = bracket(server["address"].lower())
    listen = bracket(server["listen"])
    shift = index * PORT_STEP
    return {
        "host": server["host"],
        "index": index,
        "unit": f"corelog@{index}.service" if index else "corelog.service",
        "config": f"/etc/corelog/nodes/{index}.toml" if index else "/etc/corelog/corelog.toml",
        "next_config": f"/etc/corelog/nodes/{index}.next.toml",
        "join_file": f"/run/corelog-join-{index}.env",
        "security_dir": f"/var/lib/corelog-{index}/security" if index else "/etc/corelog",
        "mount": drive["mount"],
        "drive": f"{server['host']}:{drive['mount']}",
        "data": drive.get("data") or os.path.join(drive["mount"], "corelog"),
        "cpus": parse_cpus(str(drive.get("cores", ""))),
        "memory_percent": 100 // len(server["drives"]),
        "kafka": f"{address}:{9092 + shift}",
        "kafka_listen": f"{listen}:{9092 + shift}",
        "name": f"{address}:{9292 + shift}",
        "peers_listen": f"{listen}:{9292 + shift}",
        "http_listen": f"127.0.0.1:{9644 + shift}",
    }


def read_state(node: dict) -> dict:
    """Returns what the node's directories and its process show."""
    identity = json.loads(read_text(f"{node['data']}/node.json") or "{}")
    member = json.loads(read_text(f"{node['data']}/member.json") or "{}")
    has_key = os.path.exists(f"{node['security_dir']}/authority.key")

    process = run("systemctl", "show", "--value", "--property", "MainPID", node["unit"]).strip()
    is_running = process != "0"
    must_join = not identity or not (has_key or is_running)
    settings = read_text(node["config"])
    has_new_settings = settings != read_text(node["next_config"])
    has_new_program = is_running and os.path.realpath(f"/proc/{process}/exe").endswith(" (deleted)")

    return {
        "id": identity.get("node_id"),
        "cluster": identity.get("cluster_id"),
        # An interrupted join has left only member.json, and may go on.
        "is_empty": not identity and not member,
        "stored_name": stored_name(member) if member else None,
        "member_names": [entry["name"] for entry in member_entries(member)],
        "tls": member.get("tls"),
        "has_key": has_key,
        "has_handwritten_settings": is_handwritten(settings),
        "is_running": is_running,
        "must_join": must_join,
        "must_start": not must_join and not is_running,
        "must_restart": not must_join and is_running and (has_new_settings or has_new_program),
    }


def is_handwritten(settings: str) -> bool:
    """Returns whether a file has settings that come neither from the package nor from this role."""
    lines = {line for line in settings.splitlines() if line and not line.startswith("#")}
    return not settings.startswith("# Written by Ansible") and not lines <= PACKAGE_SETTINGS


def find_refusal(node: dict) -> str | None:
    """Returns the reason why the node must not run on its drive, if there is one."""
    mount, data = node["mount"], node["data"]
    if subprocess.run(["mountpoint", "-q", mount], check=False).returncode:
        return f"{mount} is not mounted. Mount it, or write null in its place in corelog_drives"
    if Path(mount).resolve() not in Path(data, "node.json").resolve().parents:
        return f"{data} is not on {mount}"

    if node["stored_name"] not in (None, node["name"]):
        return (
            f"{data} belongs to the node {node['stored_name']}, not to {node['name']}. "
            "Check the mounts, the order of corelog_drives, and corelog_address"
        )
    if node["cluster"] and node["tls"] != "require":
        return f"{data} belongs to a cluster without security. Turn that on first: see docs/security.md"
    if node["is_empty"] and node["is_running"]:
        return f"{node['unit']} runs, but has no data in {data}. Correct corelog_drives, or stop that unit"
    return None


def member_entries(member: dict) -> list[dict]:
    """Returns the cluster's members as a member.json lists them."""
    return member.get("voters", []) + member.get("learners", [])


def stored_name(member: dict) -> str | None:
    """Returns a node's name from its member.json. A node that began alone has it only in the list of members."""
    names = (entry["name"] for entry in member_entries(member) if entry["incarnation"] == member["incarnation"])
    return member.get("name") or next(names, None)


def propose_cpus(program: str, nodes: list[dict]) -> list[int]:
    """Returns the CPUs that `corelog tune` proposes for any of the drives."""
    cpus: set[int] = set()
    for node in nodes:
        # Without the present settings, so that the proposal is the same at each run.
        flags = ["--config", "/dev/null", "--data", node["data"], "--format", "json"]
        report = json.loads(run(program, "tune", "check", "cores", *flags, codes=(0, 1)))
        cpus.update(parse_cpus(report["settings"][0]["proposed"]))
    return sorted(cpus)


def share_of(cpus: list[int], index: int, count: int) -> list[int]:
    """Returns one of `count` consecutive parts. With fewer CPUs than parts, neighbours share a CPU."""
    start = index * len(cpus) // count
    end = (index + 1) * len(cpus) // count
    return cpus[start : max(end, start + 1)]


def parse_cpus(text: str) -> list[int]:
    """Parses CPU numbers such as `0,2-3`."""
    ranges = [part.split("-") for part in text.split(",") if part.strip()]
    return [cpu for ends in ranges for cpu in range(int(ends[0]), int(ends[-1]) + 1)]


def bracket(host: str) -> str:
    """Returns a host as it stands before a port."""
    return f"[{host}]" if ":" in host else host


def read_text(path: str) -> str:
    """Returns an empty text for a missing file. Any other failure, as of a dying drive, ends the survey."""
    try:
        return Path(path).read_text(encoding="utf-8", errors="replace")
    except FileNotFoundError:
        return ""


def run(*command: str, codes: tuple[int, ...] = (0,)) -> str:
    ended = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    if ended.returncode not in codes:
        sys.exit(f"{' '.join(command)}: {ended.stderr}")
    return ended.stdout


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
