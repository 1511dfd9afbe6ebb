"""Requests that are made from the schemas alone, so that no API and no version goes unasked."""

from bodies import NO_TOPIC
from of_groups import LOADING

# Values that keep a request from waiting, or from making something.
GIVEN = {"AllowAutoTopicCreation": False, "TimeoutMs": 20_000, "ReplicaId": -1, "Acks": -1, "BrokerId": 9, "ControllerId": 9}
# An empty request lists everything there, which other scenarios change.
LISTS = {"ListGroups": "Groups", "ListTransactions": "TransactionStates", "ListConfigResources": "ConfigResources"}
UNSTEADY = {"Metadata": "Topics", "DescribeTopicPartitions": "Topics", "ApiVersions": "ApiKeys", **LISTS}
FEATURES = ["SupportedFeatures", "FinalizedFeatures"]


def filled(fields, name, topic=None):
    """One element in each array of names or structs, and names and ids that nothing has, or those of `topic`."""
    body = {}
    for field in fields:
        if field.name in GIVEN:
            value = GIVEN[field.name]
        elif field.fields and field.is_array:
            value = filled(field.fields, name, topic)
        elif topic and field.entity == "topicName":
            value = topic[0]
        elif field.entity in ("topicName", "groupId", "transactionalId"):
            value = name
        elif field.type == "uuid":
            value = (topic or NO_TOPIC)[1]
        elif field.type == "int32" and field.is_array:
            value = 0
        else:
            continue
        body[field.name] = [value] if field.is_array else value
    return body


def entities(fields):
    return {field.entity for field in fields}.union(*(entities(field.fields) for field in fields))


def node_for(probe, api):
    named = entities(api.request)
    if api.name != "Produce" and "transactionalId" in named and api.name != "TxnOffsetCommit":
        return probe.coordinator("transaction")
    return probe.coordinator("group") if "groupId" in named else 1


def generated(probe):
    for api in probe.apis.values():

        def keep(response, api=api):
            for name in [UNSTEADY.get(api.name), *FEATURES]:
                response.pop(name, None)
            if api.name == "FindCoordinator":
                for found in [response, *response.get("Coordinators", [])]:
                    found.pop("NodeId", None)
                    found.pop("Port", None)

        node = node_for(probe, api)
        # The coordinator of share group state may be on any node.
        again = [] if "ShareGroupState" in api.name else LOADING
        empty = {field.name: GIVEN[field.name] for field in api.request if field.name in GIVEN}
        for version in api.versions:
            # A request about SASL leaves its connection in another state.
            probe.close()
            probe.ask(api.name, "empty", node, empty, version, again, keep)
            # Metadata before version 4 makes the topics that it is asked for.
            if api.name != "Metadata" or version >= 4:
                probe.close()
                probe.ask(api.name, "unknown names", node, filled(api.request, probe.name("missing")), version, again, keep)


ALL = [generated]
