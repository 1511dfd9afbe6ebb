//! The cryptography and the versions of TLS that both sides use.

use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use rustls::SupportedProtocolVersion;
use rustls::crypto::CryptoProvider;

/// The algorithms of every configuration.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    Arc::clone(&PROVIDER)
}

/// Kafka's `ssl.enabled.protocols`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Versions {
    #[default]
    Both,
    Tls12,
    Tls13,
}

impl Versions {
    pub(crate) fn enabled(self) -> Vec<&'static SupportedProtocolVersion> {
        match self {
            Self::Both => vec![&rustls::version::TLS13, &rustls::version::TLS12],
            Self::Tls12 => vec![&rustls::version::TLS12],
            Self::Tls13 => vec![&rustls::version::TLS13],
        }
    }
}

impl FromStr for Versions {
    type Err = String;

    /// Older versions may stand in the list, as they do in many files. They stay off.
    fn from_str(text: &str) -> Result<Self, String> {
        let names: Vec<String> = text.split(',').map(|n| n.trim().to_lowercase()).collect();
        let is_known =
            |name: &String| ["tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"].contains(&&**name);
        let has = |version: &str| names.iter().any(|name| name == version);
        match (names.iter().all(is_known), has("tlsv1.2"), has("tlsv1.3")) {
            (true, true, true) => Ok(Self::Both),
            (true, true, false) => Ok(Self::Tls12),
            (true, false, true) => Ok(Self::Tls13),
            _ => Err("is TLSv1.2, TLSv1.3, or both with a comma".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_versions_may_be_named_but_not_alone() {
        assert_eq!("TLSv1.2,TLSv1.1,TLSv1".parse(), Ok(Versions::Tls12));
        assert_eq!("tlsv1.3".parse(), Ok(Versions::Tls13));
        assert_eq!("TLSv1.3, TLSv1.2".parse(), Ok(Versions::Both));
        for wrong in ["", "TLSv1.1", "TLSv1.2,TLS1.3"] {
            assert!(wrong.parse::<Versions>().is_err(), "{wrong}");
        }
    }
}
