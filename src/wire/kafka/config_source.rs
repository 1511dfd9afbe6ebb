//! The source of a setting's value. Both protocols use Kafka's numbers for it.

/// The level at which a setting's value was defined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigSource {
    /// Set for the topic.
    Topic,
    /// Set for one broker.
    Broker,
    /// Set for all brokers of the cluster.
    AllBrokers,
    /// Set in the broker's configuration file or on its command line.
    BrokerFile,
    /// The built-in default.
    Default,
    /// Any other source, by Kafka's number. For example, 8 is a setting of a consumer group.
    Other(i8),
}

impl ConfigSource {
    /// Converts the `config_source` field of a response.
    pub fn from_number(number: i8) -> Self {
        match number {
            1 => Self::Topic,
            2 => Self::Broker,
            3 => Self::AllBrokers,
            4 => Self::BrokerFile,
            5 => Self::Default,
            other => Self::Other(other),
        }
    }

    /// Returns the name that Kafka's tools print.
    pub fn name(self) -> &'static str {
        match self {
            Self::Topic => "DYNAMIC_TOPIC_CONFIG",
            Self::Broker => "DYNAMIC_BROKER_CONFIG",
            Self::AllBrokers => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            Self::BrokerFile => "STATIC_BROKER_CONFIG",
            Self::Default => "DEFAULT_CONFIG",
            Self::Other(6) => "DYNAMIC_BROKER_LOGGER_CONFIG",
            Self::Other(8) => "DYNAMIC_GROUP_CONFIG",
            Self::Other(_) => "UNKNOWN",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_source_has_kafkas_name() {
        let name = |number| ConfigSource::from_number(number).name();
        assert_eq!(name(1), "DYNAMIC_TOPIC_CONFIG");
        assert_eq!(name(5), "DEFAULT_CONFIG");
        assert_eq!(name(8), "DYNAMIC_GROUP_CONFIG");
        assert_eq!(name(99), "UNKNOWN");
        // Applications match on this value, so it must not get a variant of its own.
        assert_eq!(ConfigSource::from_number(8), ConfigSource::Other(8));
    }
}
