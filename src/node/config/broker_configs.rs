//! What Kafka's configurations say on this node: those of its file, and facts that nobody sets.

use std::sync::Arc;

use corelog_base::NodeId;
use corelog_cluster::{ConnectionLimits, Local};
use corelog_front::kafka::Listener;

use crate::config::Settings;
use crate::config::listeners::told;
use crate::config::peer_name::first_address;
use crate::config::protocols::ListenerKind;
use crate::error::Error;

/// Whether topics come by themselves if nothing is said: only while nobody else can ask for them.
pub(crate) fn creates_topics(settings: &Settings) -> bool {
    // With other machines, the address among them is served.
    if settings.kafka_listen.is_empty() && settings.names().iter().any(|name| !name.is_loopback()) {
        return false;
    }
    let places = settings.kafka_places().into_iter();
    let kafka = places.filter_map(|place| place.resolve().ok());
    let native = settings.native_listen().ok().flatten();
    kafka.chain(native).all(|at| at.ip().is_loopback())
}

/// The overrides of connection limits with addresses in the place of host names, and a warning per name that has none.
/// It may ask a name server.
pub(crate) fn with_addresses(value: &str) -> (String, Vec<String>) {
    let mut resolved = Vec::new();
    let mut skipped = Vec::new();
    for element in value.split(',') {
        match element.trim().split_once(':') {
            Some((host, count)) if !count.contains(':') => match first_address(host.trim()) {
                Ok(address) => resolved.push(format!("{address}:{count}")),
                Err(why) => skipped.push(format!(
                    "warning: {host} in {} is skipped: {why}",
                    ConnectionLimits::OVERRIDES
                )),
            },
            _ => resolved.push(element.to_owned()),
        }
    }
    (resolved.join(","), skipped)
}

/// What the file sets.
///
/// # Errors
/// A configuration that is not there, a value that it does not take, or two that contradict each other.
pub(crate) fn configured(settings: &Settings) -> Result<Local, Error> {
    let mut local = Local::new(NodeId(0));
    if !creates_topics(settings) {
        let auto = "auto.create.topics.enable";
        local.set(auto, "false").map_err(Error::new)?;
    }
    for (name, value) in &settings.broker {
        local.set(name, value).map_err(Error::new)?;
    }
    local.check().map_err(Error::new)?;
    Ok(local)
}

/// The layer of this node's own configuration, with what is true of it.
///
/// # Errors
/// As [`configured`] and [`Settings::listeners`].
pub(crate) fn local(settings: &Settings, node: NodeId, cores: u16) -> Result<Arc<Local>, Error> {
    let mut local = configured(settings)?.of(node);
    tell(&mut local, settings, node, cores)?;
    Ok(Arc::new(local))
}

/// Under the names by which tools of Kafka ask.
fn tell(local: &mut Local, settings: &Settings, node: NodeId, cores: u16) -> Result<(), Error> {
    let dir = settings.data.to_string_lossy();
    for name in ["broker.id", "node.id"] {
        local.tell(name, &node.0.to_string());
    }
    for name in ["log.dir", "log.dirs", "metadata.log.dir"] {
        local.tell(name, &dir);
    }
    for name in [
        "num.io.threads",
        "num.network.threads",
        "num.recovery.threads.per.data.dir",
    ] {
        local.tell(name, &cores.to_string());
    }
    if let Some(rack) = &settings.rack {
        local.tell("broker.rack", rack);
    }
    let listeners = settings.listeners()?;
    let all = |text: &dyn Fn(&Listener) -> String| {
        let texts = listeners.iter().map(text);
        texts.collect::<Vec<_>>().join(",")
    };
    let at = all(&|listener| format!("{}://{}", listener.name, listener.at));
    local.tell("listeners", &at);
    local.tell("advertised.listeners", &all(&told));
    let protocols = all(&|Listener { name, .. }| {
        format!("{name}:{}", settings.protocol_of(ListenerKind::Kafka, name))
    });
    local.tell("listener.security.protocol.map", &protocols);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_cluster::{ConfigSource, Image, Node};

    fn check(pairs: &[(&str, &str)], expected: &[(&str, &str)]) {
        let mut settings = Settings::default();
        for (name, value) in pairs {
            settings.set(name, value).unwrap();
        }
        let node = NodeId(7);
        let mut image = Image::new(local(&settings, node, 3).unwrap());
        let _ = image.apply(&corelog_cluster::Record::Node(Node {
            id: node,
            host: "h".into(),
            port: 1,
            cores: 3,
            ..Node::default()
        }));
        let described = image.describe_broker(node);
        for (name, value) in expected {
            let found = described.iter().find(|c| c.name == *name).unwrap();
            assert_eq!(found.value.as_deref(), Some(*value), "{name}");
            assert_eq!(found.source, ConfigSource::StaticBroker, "{name}");
        }
    }

    #[test]
    fn tools_are_told_what_is() {
        check(
            &[
                ("data", "/srv/x"),
                ("broker.num.partitions", "5"),
                ("rack", "r1"),
            ],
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
            &[
                ("kafka.listen", "0.0.0.0:9092"),
                ("kafka.advertise", "b1:19092"),
            ],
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
    fn the_file_may_say_that_topics_come_by_themselves() {
        check(
            &[
                ("kafka.listen", "10.0.0.1:9092"),
                ("broker.auto.create.topics.enable", "true"),
            ],
            &[("auto.create.topics.enable", "true")],
        );
    }
}
