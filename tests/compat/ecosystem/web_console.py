"""The web console kafka-viewer. Streamlit's test driver operates its page, so there is no server or browser."""

import importlib.util
from unittest import mock

from secure_cluster import write
from streamlit.testing.v1 import AppTest
from workspace import PATIENCE_SECONDS


def labelled(elements, label):
    (element,) = (element for element in elements if element.label == label)
    return element


def web_console(workspace):
    """The page offers a topic, counts its partitions and records, and shows each record. It hides Connect's topics."""
    settings = {f"kafka.{key}": value for key, value in workspace.create_java_user("Web console").items()}
    path = write(workspace.folder / "viewer.properties", settings)
    records = [f"visit {number}" for number in range(9)]
    workspace.create_topic("visits")
    workspace.create_topic("connect-private")
    workspace.produce("visits", records)
    page = AppTest.from_file(importlib.util.find_spec("kafka_viewer.ui").origin, default_timeout=PATIENCE_SECONDS)
    with mock.patch("sys.argv", ["kafka-viewer", "--config", str(path)]):
        page.run()
        assert page.selectbox, [error.value for error in [*page.error, *page.exception]]
        topics = labelled(page.selectbox, "Topic")
        assert not any(topic.startswith("connect-") for topic in topics.options), topics.options
        topics.select("visits")
        labelled(page.text_input, "Consumer group ID").input("console")
        labelled(page.button, "Load Messages").click().run()
    assert not page.error, [error.value for error in page.error]
    figures = {metric.label: metric.value for metric in page.metric}
    assert [figures[label] for label in ["Partitions", "Total Records", "Last 1 Hour"]] == ["3", "9", "9"], figures
    shown = sorted(code.value for code in page.code)
    assert shown == records, shown
