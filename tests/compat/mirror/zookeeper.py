"""Kafka 3, with its metadata in ZooKeeper. The early releases have neither ACLs nor SCRAM without it."""

import time

from clients import java
from secure_cluster import write

from broker import Broker

SESSION_SECONDS = 10


class ZooKeeper(Broker):
    def __init__(self, folder, port, jars):
        super().__init__(folder, port)
        settings = {"dataDir": self.dir, "clientPortAddress": "127.0.0.1", "clientPort": port, "tickTime": 1000, "admin.enableServer": "false"}
        self.config, self.jars = write(f"{folder}/zookeeper.properties", settings), jars

    def command(self):
        return java("org.apache.zookeeper.server.ZooKeeperServerMain", self.config, jars=self.jars)


class Kafka(Broker):
    def __init__(self, folder, port, zookeeper, settings):
        super().__init__(folder, port)
        own = {
            "zookeeper.connect": zookeeper.bootstrap,
            "zookeeper.session.timeout.ms": SESSION_SECONDS * 1000,
            "zookeeper.connection.timeout.ms": 60_000,
            "listeners": settings["listeners"].partition(",CONTROLLER")[0],
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "log.dirs": self.dir,
            "log.cleaner.dedupe.buffer.size": 2_000_000,
        }
        self.config, self.jars = write(f"{folder}/kafka-{port}.properties", settings | own), zookeeper.jars

    def command(self):
        return java("kafka.Kafka", self.config, jars=self.jars)

    def kill(self):
        """A broker refuses to start while ZooKeeper has its last session."""
        super().kill()
        time.sleep(SESSION_SECONDS + 2)
