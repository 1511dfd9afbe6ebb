//! The node's static broker configuration, under Kafka's names. It holds the configured values, and
//! read-only facts such as the node's id and listeners.

use corelog_base::NodeId;
use corelog_cluster::{ConnectionLimits, StaticBrokerConfig};
use corelog_front::kafka::KafkaListenerConfig;
use corelog_node_error::Error;

use crate::NodeSettings;
use crate::listeners::format_advertised;
use crate::peer_name::resolve_first_address;
use crate::protocols::ListenerKind;

/// Returns the default of `auto.create.topics.enable`, which is true only if all Kafka and native
/// listeners are on loopback.
pub fn auto_creates_topics_by_default(settings: &NodeSettings) -> bool {
    // In a cluster of several machines, the Kafka listener defaults to the node's peer address.
    if settings.kafka_listen.is_empty()
        && settings.peer_names().iter().any(|name| !name.is_loopback())
    {
        return false;
    }

    let addresses = settings.kafka_listen_addresses().into_iter();
    let kafka = addresses.filter_map(|address| address.resolve().ok());
    let native = settings.native_listen().ok().flatten();
    kafka.chain(native).all(|address| address.ip().is_loopback())
}

/// Replaces the host names in a value of `max.connections.per.ip.overrides` with their addresses.
/// Returns the new value, and a warning for each host that was dropped because it doesn't resolve.
/// May block on DNS.
///
/// Only the overrides in a node's own settings may have host names. For loopback, the node's own
/// overrides take precedence.
pub(crate) fn resolve_connection_overrides(value: &str) -> (String, Vec<String>) {
    let mut resolved = Vec::new();
    let mut warnings = Vec::new();
    for element in value.split(',') {
        match element.trim().split_once(':') {
            Some((host, count)) if !count.contains(':') => match resolve_first_address(host.trim())
            {
                Ok(address) => resolved.push(format!("{address}:{count}")),
                Err(reason) => warnings.push(format!(
                    "warning: {host} in {} is skipped: {reason}",
                    ConnectionLimits::OVERRIDES
                )),
            },
            // An IPv6 address, or a malformed element that validation will reject.
            _ => resolved.push(element.to_owned()),
        }
    }

    (resolved.join(","), warnings)
}

/// Parses and validates the settings of the `broker` section. The result has 0 as a placeholder for
/// the node id.
///
/// # Errors
/// If a config is unknown, a value is invalid, or two configs contradict each other.
pub(crate) fn parse_broker_configs(settings: &NodeSettings) -> Result<StaticBrokerConfig, Error> {
    let mut local = StaticBrokerConfig::new(NodeId(0));
    if !auto_creates_topics_by_default(settings) {
        let auto = "auto.create.topics.enable";
        local.set(auto, "false").map_err(Error::new)?;
    }

    for (name, value) in &settings.broker {
        local.set(name, value).map_err(Error::new)?;
    }

    local.check().map_err(Error::new)?;
    Ok(local)
}

/// Builds the node's static broker configuration: the `broker` section plus read-only facts about
/// the node.
///
/// # Errors
/// If `parse_broker_configs` or [`NodeSettings::listeners`] fails.
pub fn build_static_config(
    settings: &NodeSettings,
    node: NodeId,
    cores: u16,
) -> Result<StaticBrokerConfig, Error> {
    let mut local = parse_broker_configs(settings)?.with_node(node);
    add_node_facts(&mut local, settings, node, cores)?;
    Ok(local)
}

/// Adds the node's id, data directory, core count, rack and listeners under the config names that
/// Kafka's tools look up.
fn add_node_facts(
    local: &mut StaticBrokerConfig,
    settings: &NodeSettings,
    node: NodeId,
    cores: u16,
) -> Result<(), Error> {
    let dir = settings.data_dir.to_string_lossy();
    for name in ["broker.id", "node.id"] {
        local.set_informational(name, &node.0.to_string());
    }
    for name in ["log.dir", "log.dirs", "metadata.log.dir"] {
        local.set_informational(name, &dir);
    }
    for name in ["num.io.threads", "num.network.threads", "num.recovery.threads.per.data.dir"] {
        local.set_informational(name, &cores.to_string());
    }
    if let Some(rack) = &settings.rack {
        local.set_informational("broker.rack", rack);
    }

    let listeners = settings.listeners()?;
    let join_listeners = |format_listener: &dyn Fn(&KafkaListenerConfig) -> String| {
        listeners.iter().map(format_listener).collect::<Vec<_>>().join(",")
    };

    let listen_addresses =
        join_listeners(&|listener| format!("{}://{}", listener.name, listener.bind_address));
    local.set_informational("listeners", &listen_addresses);
    local.set_informational("advertised.listeners", &join_listeners(&format_advertised));
    let protocols = join_listeners(&|KafkaListenerConfig { name, .. }| {
        format!("{name}:{}", settings.protocol_of(ListenerKind::Kafka, name))
    });
    local.set_informational("listener.security.protocol.map", &protocols);

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_cluster::{ConfigSource, MetadataImage, NodeRegistration};

    fn check(pairs: &[(&str, &str)], expected: &[(&str, &str)]) {
        let mut settings = NodeSettings::default();
        for (name, value) in pairs {
            settings.set(name, value).unwrap();
        }

        let node = NodeId(7);
        let mut image = MetadataImage::new(build_static_config(&settings, node, 3).unwrap().into());
        let _ = image.apply(&corelog_cluster::MetadataRecord::Node(NodeRegistration {
            id: node,
            host: "h".into(),
            port: 1,
            cores: 3,
            ..NodeRegistration::default()
        }));

        let described = image.describe_broker(node);
        for (name, value) in expected {
            let config = described.iter().find(|c| c.name == *name).unwrap();
            assert_eq!(config.value.as_deref(), Some(*value), "{name}");
            assert_eq!(config.source, ConfigSource::StaticBroker, "{name}");
        }
    }

    #[test]
    fn tools_see_the_actual_values_of_the_node() {
        check(
            &[("data", "/srv/x"), ("broker.num.partitions", "5"), ("rack", "r1")],
            &[
                ("broker.rack", "r1"),
                ("broker.id", "7"),
                ("node.id", "7"),
                ("log.dirs", "/srv/x"),
                ("num.io.threads", "3"),
                ("listeners", "PLAINTEXT://127.0.0.1:9092"),
                ("advertised.listeners", "PLAINTEXT://127.0.0.1:9092"),
                ("num.partitions", "5"),
            ],
        );
        check(
            &[("kafka.listen", "0.0.0.0:9092"), ("kafka.advertise", "b1:19092")],
            &[
                ("listeners", "PLAINTEXT://0.0.0.0:9092"),
                ("advertised.listeners", "PLAINTEXT://b1:19092"),
                ("auto.create.topics.enable", "false"),
            ],
        );
        check(
            &[("kafka.listen", "[::1]:9092")],
            &[
                ("listeners", "PLAINTEXT://[::1]:9092"),
                ("advertised.listeners", "PLAINTEXT://[::1]:9092"),
            ],
        );
    }

    #[test]
    fn the_file_may_enable_automatic_topic_creation() {
        check(
            &[("kafka.listen", "10.0.0.1:9092"), ("broker.auto.create.topics.enable", "true")],
            &[("auto.create.topics.enable", "true")],
        );
    }
}
