"""What three replicas aim at, and the table that sets the measured figures beside it."""

import dataclasses
import statistics
from collections.abc import Callable
from typing import Any

import costs
import kafka_tools
import latency
import outages
import real_clients
import repairs

# One value of a figure: its `cluster`, `round`, `what` and `value`.
Row = dict[str, Any]
CLUSTERS = {"corelog": "corelog", "kafka": "Apache Kafka"}


@dataclasses.dataclass(frozen=True)
class Aim:
    """A figure without a bound is a second opinion on those above it."""

    what: str
    at_most: float | None = None
    at_least: float | None = None
    # Makes one value of those of all events and rounds.
    summary: Callable[[list[float]], float] = statistics.median

    def bound(self) -> str:
        if self.at_most is not None:
            return f"at most {self.at_most:g}"
        return "–" if self.at_least is None else f"at least {self.at_least:g}"

    def verdict(self, value: float | None) -> str:
        if value is None:
            return "not measured"
        if self.at_most is not None:
            return "met" if value <= self.at_most else "**missed**"
        if self.at_least is not None:
            return "met" if value >= self.at_least else "**missed**"
        return "–"

    def value(self, rows: list[Row], cluster: str) -> float | None:
        values = [row["value"] for row in rows if (row["cluster"], row["what"]) == (cluster, self.what)]
        return self.summary(values) if values else None


LARGE_BATCHES = [f"{count} partitions{age}" for age in ("", costs.NEW_JOURNALS) for count in costs.PARTITIONS]
AIMS = [
    *(Aim(f"{case}: {what}", at_most=3.5) for what in (costs.WRITTEN, costs.AT_THE_DEVICE) for case in LARGE_BATCHES),
    *(Aim(f"{case}: {costs.SHARE}", at_least=0.8) for case in LARGE_BATCHES),
    *(Aim(f"{name}: {costs.CPU_RATIO}", at_most=3) for name in costs.BATCHES),
    Aim(f"{repairs.NEW_DISK}: {repairs.P99_RATIO}", at_most=2),
    Aim(f"{repairs.NEW_DISK}: {repairs.SHARE}", at_least=0.5),
    Aim(f"{repairs.NEW_DISK}: {repairs.SHARE_FROM_START}"),
    Aim(f"{latency.PROTOCOLS['native']}: {latency.RATIO}", at_most=1.3),
    Aim(f"{latency.PROTOCOLS['kafka']}: {latency.RATIO}"),
    *(Aim(real_clients.figure(client, "SIGKILL"), at_most=200, summary=max) for client in real_clients.CLIENTS),
    *(Aim(real_clients.figure(client, "restart"), at_most=100, summary=max) for client in real_clients.CLIENTS),
    Aim(outages.native_pause(1000), at_most=50, summary=max),
    *(Aim(f"{case}: {what}") for case in kafka_tools.PRODUCERS for what in (kafka_tools.RATE, costs.WRITTEN)),
    Aim(kafka_tools.END_TO_END),
]


def form(value: float) -> str:
    if value >= 100 or value == int(value):
        return f"{value:,.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def beside(what: str) -> str:
    """What follows a value in the line that reports it."""
    bounds = [aim.bound() for aim in AIMS if aim.what == what and aim.bound() != "–"]
    return f" (aim: {bounds[0]})" if bounds else ""


def table(rows: list[Row]) -> str:
    """A line for each aim, measured or not."""
    lines = ["| | " + " | ".join(CLUSTERS.values()) + " | aim | |", "|---" * (len(CLUSTERS) + 3) + "|"]
    for aim in AIMS:
        values = {cluster: aim.value(rows, cluster) for cluster in CLUSTERS}
        cells = ["–" if value is None else form(value) for value in values.values()]
        what = f"longest: {aim.what}" if aim.summary is max else aim.what
        lines.append("| " + " | ".join([what, *cells, aim.bound(), aim.verdict(values["corelog"])]) + " |")
    return "\n".join(lines)
