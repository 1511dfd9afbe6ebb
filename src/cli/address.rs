//! Addresses of brokers, as a person or one of Kafka's files writes them.

use std::net::Ipv6Addr;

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

fn address(text: &str, default_port: u16) -> Result<String, String> {
    let (listener, rest) = text.split_once("://").unwrap_or(("", text));
    let protected = ["SSL", "SASL_SSL", "SASL_PLAINTEXT"];
    if protected.iter().any(|p| p.eq_ignore_ascii_case(listener)) {
        return Err(format!(
            "{text} asks for TLS or SASL, and the command line only speaks PLAINTEXT"
        ));
    }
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
            ("PLAINTEXT://:1", "127.0.0.1:1"),
            ("::1", "[::1]:9092"),
            ("[::1]", "[::1]:9092"),
            ("[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(address(text, KAFKA_PORT).as_deref(), Ok(expected));
        }
        for wrong in [
            "a:",
            "a:0",
            "a:99999",
            "a:x",
            "a:1 b:2",
            "a:1;b:2",
            "SSL://a:1",
        ] {
            assert!(address(wrong, KAFKA_PORT).is_err(), "{wrong}");
        }
    }
}
