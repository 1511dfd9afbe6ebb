"""Upgrades a primary, its standby and `mirror run` from 0.3.0, takes them back, and upgrades them for good, under load.

The pair switches there and back at both feature levels. No record may be missing or doubled, and no group may move.
"""

import subprocess
import sys

import logs
import sides
from applications import ORDERS, PARTITIONS, STATE, Group, Load
from odd_logs import COMPACTED
from scenario import Scenario, main
from takeover import APPLICATION

import mirror

TOPICS = [ORDERS, STATE]
STOP_SECONDS = 25


class Upgrade(Scenario):
    def __init__(self, options):
        if not options.older:
            sys.exit("name the binary of 0.3.0 with --older")
        super().__init__(options, *sides.two_corelogs(options))
        self.primary, self.standby = self.sides
        self.load, self.group = Load(), Group("librdkafka", "range")
        for program in [self.mirror, *self.nodes]:
            program.binary = options.older

    def steps(self):
        undone = [self.upgrade, self.switch_with_a_warning, self.downgrade, self.switch_there_and_back]
        return [self.start_clusters, self.start_mirror, *undone, self.upgrade, self.finalize, self.switch_there_and_back]

    def start_mirror(self):
        self.primary.allow("app", APPLICATION)
        for permissions in [mirror.TO_SWITCH, mirror.AT_CORELOG, {"--transactional-id *": "write"}]:
            self.primary.allow(mirror.KAFKA_USER, permissions)
        self.primary.create(ORDERS, PARTITIONS)
        self.primary.create(STATE, configs=COMPACTED)
        self.mirror.start()
        self.run_clients(self.primary)

    def upgrade(self):
        self.restart_with(self.options.binary)

    def downgrade(self):
        self.restart_with(self.options.older)

    def restart_with(self, binary):
        """The mirror is last, so each version of it meets the brokers of the other."""
        self.load.start(self.primary)
        for side in reversed(self.sides):
            for node in side.servers:
                self.stop_node(node)
                node.binary = binary
                side.start()
                self.load.advance()
                self.mirror.wait_until_running(TOPICS, "mirror")
        self.mirror.kill()
        self.mirror.binary = binary
        self.mirror.start()
        self.load.advance()
        self.load.stop()

    def stop_node(self, node):
        """A core of 0.3.0 may wait 30 s per request for another core that has ended. Only that version gets a second signal."""
        try:
            assert node.stop(STOP_SECONDS) == 0, node.said()
        except subprocess.TimeoutExpired:
            assert node.binary == self.options.older, node.said()
            print("0.3.0 hangs in its stop, and gets a second signal", flush=True)
            node.stop()

    def finalize(self):
        for side in self.sides:
            side.administer("cluster", "upgrade", "finalize")
        self.run_clients(self.primary)

    def switch_with_a_warning(self):
        assert "feature level 7" in self.switch_there_and_back(), "a switch doesn't warn that the facts are unknown"

    def switch_there_and_back(self):
        self.mirror.wait_until_running(TOPICS, "mirror")
        output = self.mirror.switch("promote", mirror.TOPICS, "--reverse")
        self.run_clients(self.standby)
        self.mirror.switch("failback", mirror.TOPICS)
        self.run_clients(self.primary)
        return output

    def run_clients(self, side):
        self.group.start(side)
        self.load.start(side)
        self.load.advance()
        self.load.stop()
        for topic in TOPICS:
            logs.wait_for_equal_spans(*self.sides, topic)
        for one in self.sides:
            self.load.check(one)
        self.group.stop(self.load)
        self.group.check(self.load)

    def client_outputs(self):
        return {"the producers' errors": self.load.errors, "the group": self.group.member.said if self.group.member else []}

    def close(self):
        self.load.stopped.set()
        super().close(self.group.member)


if __name__ == "__main__":
    main(Upgrade, __doc__)
