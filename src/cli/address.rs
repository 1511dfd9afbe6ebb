//! Parses broker addresses, as users and Kafka's configuration files write them.

use std::net::Ipv6Addr;

use corelog_tls::Protocol;

use super::common::CommandError;

/// The default port of the Kafka listener.
pub(crate) const KAFKA_PORT: u16 = 9092;
/// The default port of the native listener.
pub(crate) const NATIVE_PORT: u16 = 9192;

/// Normalizes each address to `HOST:PORT`. Skips empty entries, such as the one after a trailing
/// comma.
///
/// # Errors
/// If an address is invalid, or there is none.
pub(crate) fn parse_addresses(
    given: &[String],
    default_port: u16,
) -> Result<Vec<String>, CommandError> {
    let given = given.iter().map(|text| text.trim());
    let non_empty = given.filter(|text| !text.is_empty());
    let parsed: Result<Vec<String>, String> = non_empty
        .map(|text| parse_address(text, default_port))
        .collect();
    match parsed.map_err(CommandError::usage)? {
        parsed if parsed.is_empty() => Err(CommandError::usage("name a broker with -b HOST:PORT")),
        parsed => Ok(parsed),
    }
}

/// Returns the first TLS or SASL protocol that an address names as its scheme, as in
/// `SASL_SSL://HOST:PORT`.
pub(crate) fn protocol_from_scheme(given: &[String]) -> Option<Protocol> {
    let with_scheme = given
        .iter()
        .filter_map(|text| text.trim().split_once("://"));
    let mut protocols = with_scheme.filter_map(|(scheme, _)| scheme.parse().ok());
    protocols.find(|protocol| *protocol != Protocol::Plaintext)
}

/// Normalizes one address to `HOST:PORT`: drops its scheme, and puts a bare IPv6 address in
/// brackets.
fn parse_address(text: &str, default_port: u16) -> Result<String, String> {
    let (_, rest) = text.split_once("://").unwrap_or(("", text));
    let rest = rest.trim_end_matches('/');
    // `Ipv6Addr` does not parse a zone such as `%eth0`.
    let without_zone = rest.split('%').next().unwrap_or(rest);
    if without_zone.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{rest}]:{default_port}"));
    }
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) if !rest.ends_with(']') => (host, port.parse().ok()),
        _ => (rest, Some(default_port)),
    };
    let is_valid_host =
        !host.contains([' ', ';']) && (host.starts_with('[') || !host.contains(':'));
    match port {
        // Kafka's `listeners` leave the host out.
        Some(port @ 1..) if host.is_empty() => Ok(format!("127.0.0.1:{port}")),
        Some(port @ 1..) if is_valid_host => Ok(format!("{host}:{port}")),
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
            assert_eq!(parse_address(text, KAFKA_PORT).as_deref(), Ok(expected));
        }
        for invalid in ["a:", "a:0", "a:99999", "a:x", "a:1 b:2", "a:1;b:2"] {
            assert!(parse_address(invalid, KAFKA_PORT).is_err(), "{invalid}");
        }
        let given = ["PLAINTEXT://a:1", "sasl_ssl://b:1"].map(str::to_owned);
        assert_eq!(protocol_from_scheme(&given[..1]), None);
        assert_eq!(protocol_from_scheme(&given), Some(Protocol::SaslSsl));
    }
}
