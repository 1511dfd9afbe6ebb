"""The versions in docs/works-with.md are those that the scripts pin."""

import re
import unittest

from manual import HERE, KARAPACE_PAGE, PAGE

# A name on the page, the file that pins it, and the pattern before the version there.
PINS = [
    ("Java client", "../java/pom.xml", "<kafka.version>"),
    ("librdkafka", "../run", "librdkafka="),
    ("franz-go", "../go/go.mod", "franz-go v"),
    ("Kafka Streams", "../java/pom.xml", "<kafka.version>"),
    ("Kafka Streams", "../java/streams.xml", r"kafka-streams</artifactId>\s*<version>"),
    ("Kafka Connect", "../java/pom.xml", "<kafka.version>"),
    ("kafka-python", "requirements.txt", "kafka-python=="),
    ("aiokafka", "requirements.txt", "aiokafka=="),
    ("KafkaJS", "applications/kafkajs/package.json", '"kafkajs": "'),
    ("Sarama", "applications/sarama/go.mod", "sarama v"),
    ("Spring for Apache Kafka", "pom.xml", "<spring-kafka.version>"),
    ("Java client", "pom.xml", "<spring-client.version>"),
    ("Karapace", "schema_registry.py", 'KARAPACE_VERSION = "'),
    ("Debezium", "pom.xml", "<debezium.version>"),
    ("Kafka Connect", "pom.xml", "<connect.version>"),
    ("Flink", "pom.xml", "<flink.version>"),
    ("Kafka connector", "pom.xml", "<flink-kafka.version>"),
    ("Camel", "pom.xml", "<camel.version>"),
    ("kafka-viewer", "requirements.txt", "kafka-viewer=="),
]
VERSION = r"(\d+\.\d[\w.-]*)"


class Versions(unittest.TestCase):
    def test_the_page_names_the_pinned_versions_and_no_others(self):
        pinned = [(name, re.search(before + VERSION, (HERE / file).read_text())[1]) for name, file, before in PINS]
        named = re.findall(rf"(?:\||,| in) ([A-Za-z -]+) {VERSION}", PAGE + KARAPACE_PAGE)
        self.assertCountEqual(named, pinned)


if __name__ == "__main__":
    unittest.main()
