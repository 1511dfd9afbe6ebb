//! Parses a broker's address, as users and Kafka's configuration files write it.

use std::net::Ipv6Addr;

/// Normalizes one address to `HOST:PORT`: drops its scheme, and puts a bare IPv6 address in
/// brackets.
///
/// # Errors
/// A message for the user, if `text` is not an address.
pub fn parse_address(text: &str, default_port: u16) -> Result<String, String> {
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
            assert_eq!(parse_address(text, 9092).as_deref(), Ok(expected));
        }
        for invalid in ["a:", "a:0", "a:99999", "a:x", "a:1 b:2", "a:1;b:2"] {
            assert!(parse_address(invalid, 9092).is_err(), "{invalid}");
        }
    }
}
