//! Addresses of brokers, as a person or one of Kafka's files writes them.

use std::net::Ipv6Addr;

use corelog_tls::Protocol;

use super::common::Failure;

pub(crate) const KAFKA_PORT: u16 = 9092;
pub(crate) const NATIVE_PORT: u16 = 9192;

/// Each as HOST:PORT. Empty ones are left out, such as the one after a last comma.
///
/// # Errors
/// One that is no address, or that there is none.
pub(crate) fn addresses(given: &[String], port: u16) -> Result<Vec<String>, Failure> {
    let given = given.iter().map(|text| text.trim());
    let each = given.filter(|text| !text.is_empty());
    let all: Result<Vec<String>, String> = each.map(|text| address(text, port)).collect();
    match all.map_err(Failure::usage)? {
        all if all.is_empty() => Err(Failure::usage("name a broker with -b HOST:PORT")),
        all => Ok(all),
    }
}

/// The TLS or SASL that an address asks for, as `SASL_SSL://HOST:PORT` does.
pub(crate) fn protocol_of(given: &[String]) -> Option<Protocol> {
    let named = given
        .iter()
        .filter_map(|text| text.trim().split_once("://"));
    let mut protocols = named.filter_map(|(listener, _)| listener.parse().ok());
    protocols.find(|protocol| *protocol != Protocol::Plaintext)
}

fn address(text: &str, default_port: u16) -> Result<String, String> {
    let (_, rest) = text.split_once("://").unwrap_or(("", text));
    let rest = rest.trim_end_matches('/');
    let without_zone = rest.split('%').next().unwrap_or(rest);
    if without_zone.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{rest}]:{default_port}"));
    }
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) if !rest.ends_with(']') => (host, port.parse().ok()),
        _ => (rest, Some(default_port)),
    };
    let is_host = !host.contains([' ', ';']) && (host.starts_with('[') || !host.contains(':'));
    match port {
        // Kafka's `listeners` leave the host out.
        Some(port @ 1..) if host.is_empty() => Ok(format!("127.0.0.1:{port}")),
        Some(port @ 1..) if is_host => Ok(format!("{host}:{port}")),
        _ => Err(format!(
            "'{text}' is not an address: give HOST:PORT with a port from 1 to 65535, and commas \
             between several"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_as_people_write_them() {
        for (text, expected) in [
            ("a", "a:9092"),
            ("a:1", "a:1"),
            ("PLAINTEXT://a:1/", "a:1"),
            ("SSL://a:1", "a:1"),
            ("PLAINTEXT://:1", "127.0.0.1:1"),
            ("::1", "[::1]:9092"),
            ("[::1]", "[::1]:9092"),
            ("[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(address(text, KAFKA_PORT).as_deref(), Ok(expected));
        }
        for wrong in ["a:", "a:0", "a:99999", "a:x", "a:1 b:2", "a:1;b:2"] {
            assert!(address(wrong, KAFKA_PORT).is_err(), "{wrong}");
        }
        let asked = ["PLAINTEXT://a:1", "sasl_ssl://b:1"].map(str::to_owned);
        assert_eq!(protocol_of(&asked[..1]), None);
        assert_eq!(protocol_of(&asked), Some(Protocol::SaslSsl));
    }
}
