//! The lookup by which a core learns from a schema registry whether a topic may have a schema.
//!
//! The request is a JSON list of [`SchemaUse`]s, and the response a list with one [`SchemaVerdict`]
//! for each. Both travel between nodes, so no key and no value may change its meaning.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::{Broker, LookupService};
use corelog_cluster::SubjectStrategy;
use corelog_record::{KeyOrValue, SchemaKey};
use serde::{Deserialize, Serialize};

/// The most uses in one lookup. They take up to 400 kB.
pub(super) const LOOKUP_USES_MAX: usize = 1024;
/// How long one node may take for a lookup, before the next one gets it.
const NODE_WAIT_MAX: Duration = Duration::from_secs(2);

/// A schema that the keys or the values of a topic's records name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SchemaUse {
    pub topic: String,
    #[serde(with = "PartJson")]
    pub part: KeyOrValue,
    #[serde(with = "StrategyJson")]
    pub strategy: SubjectStrategy,
    #[serde(with = "KeyJson")]
    pub schema: SchemaKey,
}

/// A registry's judgement of a [`SchemaUse`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SchemaVerdict {
    /// The schema is a version of the subject that the strategy names.
    Registered,
    /// It is not, according to all changes that were committed before the lookup.
    Unregistered,
    /// The registry can't decide that now.
    Unknown,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "KeyOrValue")]
enum PartJson {
    Key,
    Value,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SubjectStrategy")]
enum StrategyJson {
    Topic,
    Record,
    TopicAndRecord,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SchemaKey")]
enum KeyJson {
    Id(i32),
    Guid([u8; 16]),
}

/// Returns a verdict for each use. It calls this node's registry and then the others in turn, until
/// all verdicts are known or the deadline has passed.
pub(super) async fn look_up_schemas(
    broker: &Broker,
    uses: &[SchemaUse],
    deadline: Monotonic,
) -> Vec<SchemaVerdict> {
    let local = broker.node();
    let mut others = broker.image(|image| {
        let nodes = image.nodes().map(|node| node.id);
        Vec::from_iter(nodes.filter(|node| *node != local && image.runs_registry(*node)))
    });
    // Each node begins with its successor, which spreads the lookups over the registries.
    others.sort_by_key(|node| (!broker.is_node_up(*node), *node < local));

    let request = bytes::Bytes::from(serde_json::to_vec(uses).expect("all keys are strings"));
    let mut verdicts = vec![SchemaVerdict::Unknown; uses.len()];
    for node in [local].into_iter().chain(others) {
        let wait_max = deadline.since(broker.runtime().now()).min(NODE_WAIT_MAX);
        if wait_max.is_zero() || !verdicts.contains(&SchemaVerdict::Unknown) {
            break;
        }

        let service = LookupService::Registry;
        let response = broker.look_up_on_node(node, service, request.clone(), wait_max).await;
        // A node without a registry sends an empty response.
        let received: Vec<SchemaVerdict> = serde_json::from_slice(&response).unwrap_or_default();
        for (verdict, received) in verdicts.iter_mut().zip(received) {
            if *verdict == SchemaVerdict::Unknown {
                *verdict = received;
            }
        }
    }
    verdicts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_has_the_json_that_other_nodes_read() {
        let schema_use = SchemaUse {
            topic: "t".into(),
            part: KeyOrValue::Key,
            strategy: SubjectStrategy::TopicAndRecord,
            schema: SchemaKey::Id(7),
        };
        let json = r#"[{"topic":"t","part":"Key","strategy":"TopicAndRecord","schema":{"Id":7}},"Registered"]"#;
        assert_eq!(serde_json::to_string(&(schema_use, SchemaVerdict::Registered)).unwrap(), json);
    }
}
