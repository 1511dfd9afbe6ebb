//! The listen addresses and advertised addresses of the Kafka listeners.
//!
//! As in Kafka, there may be several named listeners, for example one for containers and one for
//! the host. A client receives the advertised address of the listener that it connected to.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use corelog_front::kafka::KafkaListenerConfig;

/// The default name of a listener.
pub(crate) const PLAINTEXT: &str = "PLAINTEXT";

/// The maximum number of Kafka listeners. Each one needs tables of its own.
const LISTENERS_MAX: usize = 8;

/// An address with an optional listener name: `INTERNAL://broker:9092` or `broker:9092`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostPort {
    /// The listener name, in upper case.
    pub(crate) name: Option<String>,
    /// A host name or an IP address. Empty means the wildcard address.
    pub host: String,
    pub(crate) port: u16,
    /// The IP address of `host`, cached once it has been resolved at startup.
    pub(crate) resolved: Option<IpAddr>,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.name {
            write!(f, "{name}://")?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl HostPort {
    /// Creates an address without a listener name.
    pub fn new(host: String, port: u16) -> Self {
        Self { name: None, host, port, resolved: None }
    }

    pub(crate) fn loopback(port: u16) -> Self {
        Self::new("127.0.0.1".into(), port)
    }

    /// Parses an address that other hosts can connect to.
    ///
    /// # Errors
    /// If the text is malformed, or [`HostPort::require_connectable`] rejects it.
    pub(crate) fn parse_connectable(text: &str) -> Result<Self, String> {
        Self::parse(text.trim())?.require_connectable()
    }

    /// Parses a comma-separated list of advertised addresses.
    ///
    /// An IPv6 address needs no brackets, because a port always follows it. `0.0.0.0` is accepted:
    /// it sends each client to its own machine, which works for clients on the broker's host.
    ///
    /// # Errors
    /// If [`HostPort::parse_list`] fails, or a host or a port is missing.
    pub(crate) fn parse_advertised_list(text: &str) -> Result<Vec<Self>, String> {
        let parts = text.split(',').map(str::trim).map(|part| {
            let (name, address) =
                part.split_at(part.find("://").map_or(0, |index| index + "://".len()));
            match address.rsplit_once(':') {
                Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => {
                    format!("{name}[{host}]:{port}")
                }
                _ => part.to_owned(),
            }
        });

        let addresses = Self::parse_list(&parts.collect::<Vec<_>>().join(","))?;
        let validate = |address: Self| {
            if address.is_wildcard() && address.port > 0 {
                Ok(address)
            } else {
                address.require_connectable()
            }
        };
        addresses.into_iter().map(validate).collect()
    }

    /// Fills in an empty host with this machine's host name, as Kafka does for an advertised
    /// address. The host stays empty if the name can't be read.
    pub(crate) fn or_host_name(mut self) -> Self {
        if self.host.is_empty() {
            let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
            self.host = name.unwrap_or_default().trim().to_lowercase();
        }
        self
    }

    /// Returns whether the host is written as `0.0.0.0` or `::`.
    pub(crate) fn is_wildcard(&self) -> bool {
        let address = self.host.parse::<IpAddr>();
        address.is_ok_and(|address| address.is_unspecified())
    }

    /// Returns the host if it is a name, and `None` if it is an IP address or a wildcard.
    pub fn host_name(&self) -> Option<&str> {
        // An IPv6 address with a zone doesn't parse as an `IpAddr`, but it is not a name either.
        let is_address = self.host.contains(':') || self.host.parse::<IpAddr>().is_ok();
        Some(self.host.as_str()).filter(|host| !is_address && !matches!(*host, "" | "*"))
    }

    /// Returns the listener name, or `PLAINTEXT` if there is none.
    pub(crate) fn name_or_default(&self) -> &str {
        self.name.as_deref().unwrap_or(PLAINTEXT)
    }

    /// Parses a comma-separated list of addresses.
    ///
    /// # Errors
    /// If an element is malformed, two have the same listener name, or the list is empty.
    pub(crate) fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let addresses: Vec<Self> = parts.map(Self::parse).collect::<Result<_, _>>()?;

        for (index, address) in addresses.iter().enumerate() {
            if addresses[..index].iter().any(|other| other.name == address.name) {
                let name = address.name.as_deref().unwrap_or(PLAINTEXT);
                return Err(format!("has two addresses of the name {name}"));
            }
        }
        if addresses.is_empty() {
            return Err("has no address".into());
        }
        Ok(addresses)
    }

    /// Parses `[NAME://]HOST:PORT`. The name is converted to upper case, and the host to lower
    /// case.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (name, address) = match text.split_once("://") {
            Some((name, address)) => (Some(name.trim().to_uppercase()), address),
            None => (None, text),
        };

        let malformed = || {
            let expected = "must be HOST:PORT, such as broker1.example.org:9092";
            match &name {
                Some(name) => format!("{expected}; here after {name}://"),
                None => expected.to_owned(),
            }
        };
        if name.as_deref().is_some_and(str::is_empty) {
            return Err(malformed());
        }

        let (host, port) = address.trim_end_matches('/').rsplit_once(':').ok_or_else(malformed)?;
        let port = port.parse().map_err(|_| malformed())?;
        // Brackets separate an IPv6 address from its port. Clients receive the host without them.
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        if bare.is_none() && host.contains(':') || bare == Some("") || host.contains(' ') {
            return Err(malformed());
        }

        let host = bare.unwrap_or(host).to_lowercase();
        Ok(Self { name, ..Self::new(host, port) })
    }

    /// Returns the address unchanged if a client could connect to it.
    ///
    /// # Errors
    /// If the host is empty or a wildcard, or the port is 0.
    pub(crate) fn require_connectable(self) -> Result<Self, String> {
        if matches!(self.host.as_str(), "" | "*" | "0.0.0.0" | "::") || self.port == 0 {
            let example = "such as broker1.example.org:9092";
            return Err(format!("must be a host and a port that clients can reach, {example}"));
        }
        Ok(self)
    }

    /// Returns the socket address to listen on. Blocks on DNS if the host is a name that has not
    /// been resolved yet.
    ///
    /// # Errors
    /// If the name doesn't resolve.
    pub fn resolve(&self) -> Result<SocketAddr, String> {
        let is_wildcard = matches!(self.host.as_str(), "" | "*");
        let host = if is_wildcard { "0.0.0.0" } else { self.host.as_str() };
        // Hosts differ in which address of `localhost` they list first. Clients and tests expect
        // IPv4.
        let host = if host == "localhost" { "127.0.0.1" } else { host };

        if let Some(address) = self.resolved.or(host.parse().ok()) {
            return Ok(SocketAddr::new(address, self.port));
        }

        let resolved = (host, self.port).to_socket_addrs();
        let resolved = resolved.map_err(|error| error.to_string());
        let resolved =
            resolved.and_then(|mut addresses| addresses.next().ok_or("it has no address".into()));
        resolved.map_err(|reason| {
            format!(
                "names {host}, which this host cannot resolve ({reason}): give an address such as \
                 127.0.0.1:{port}, or 0.0.0.0:{port} for every address of this host",
                port = self.port
            )
        })
    }

    /// Parses and resolves the value of a setting that takes a single address. A listener name such
    /// as `PLAINTEXT://` is ignored.
    ///
    /// # Errors
    /// If [`HostPort::parse`] or [`HostPort::resolve`] fails.
    pub(crate) fn parse_and_resolve(text: &str) -> Result<SocketAddr, String> {
        Self::parse(text.trim())?.resolve()
    }
}

/// Formats the advertised address of a listener as Kafka does: `NAME://HOST:PORT`.
pub fn format_advertised(listener: &KafkaListenerConfig) -> String {
    let address = HostPort {
        name: Some(listener.name.clone()),
        ..HostPort::new(listener.advertised_host.clone(), listener.advertised_port)
    };
    address.to_string()
}

/// Builds the Kafka listeners by pairing each listen address with the advertised address of the
/// same name.
///
/// # Errors
/// If there are too many listeners, two share a port, an advertised name matches no listener, or
/// [`build_listener`] fails.
pub(crate) fn build_listeners(
    listen: &[HostPort],
    advertise: &[HostPort],
) -> Result<Vec<KafkaListenerConfig>, String> {
    if listen.len() > LISTENERS_MAX {
        let count = listen.len();
        return Err(format!(
            "there are {count} listeners, but at most {LISTENERS_MAX} are allowed"
        ));
    }

    // A single listener and a single advertised address are paired even if their names differ.
    let is_pair = listen.len() == 1 && advertise.len() == 1;
    let unmatched = advertise.iter().map(HostPort::name_or_default).find(|name| {
        let has_listener = listen.iter().any(|address| address.name_or_default() == *name);
        !has_listener && !is_pair
    });
    if let Some(unmatched) = unmatched {
        let names: Vec<&str> = listen.iter().map(HostPort::name_or_default).collect();
        return Err(format!(
            "an address of {unmatched} is advertised, but the listeners are {}: name each as \
             NAME://HOST:PORT",
            names.join(", ")
        ));
    }

    let mut built: Vec<KafkaListenerConfig> = Vec::new();
    for address in listen {
        let name = address.name_or_default();
        let advertised =
            advertise.iter().find(|advertised| is_pair || advertised.name_or_default() == name);
        let listener = build_listener(address, advertised)?;

        let overlaps = |other: &&KafkaListenerConfig| {
            let existing = other.bind_address;
            let added = listener.bind_address;
            let has_wildcard = existing.ip().is_unspecified() || added.ip().is_unspecified();
            existing.port() == added.port() && (has_wildcard || existing.ip() == added.ip())
        };
        if let Some(other) = built.iter().find(overlaps) {
            return Err(format!(
                "the listeners {} and {name} share port {}: give each its own",
                other.name, address.port
            ));
        }

        built.push(listener);
    }

    Ok(built)
}

/// Builds one Kafka listener. Without `advertised`, the listen address is advertised.
///
/// # Errors
/// If the listen address doesn't resolve, or would be advertised although it is a wildcard or has
/// port 0.
fn build_listener(
    address: &HostPort,
    advertised: Option<&HostPort>,
) -> Result<KafkaListenerConfig, String> {
    let socket_address = address.resolve().map_err(|reason| format!("kafka.listen {reason}"))?;
    if advertised.is_none() && socket_address.ip().is_unspecified() {
        return Err(format!(
            "{socket_address} listens on every address, so it needs an advertised address: \
             add --advertise-kafka HOST:PORT"
        ));
    }
    if advertised.is_none() && socket_address.port() == 0 {
        return Err("port 0 cannot be advertised to clients: choose a fixed port".into());
    }

    // Clients verify the advertised host against the certificate, so a name must not be replaced by
    // its address.
    let host = advertised.map(|advertised| advertised.host.as_str()).or(address.host_name());
    Ok(KafkaListenerConfig {
        name: address.name_or_default().to_owned(),
        bind_address: socket_address,
        advertised_host: host.map_or(socket_address.ip().to_string(), str::to_owned),
        advertised_port: advertised.map_or(socket_address.port(), |advertised| advertised.port),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host_port(name: Option<&str>, host: &str, port: u16) -> HostPort {
        HostPort { name: name.map(str::to_owned), ..HostPort::new(host.to_owned(), port) }
    }

    #[test]
    fn addresses_as_people_write_them() {
        let check = |text: &str, expected: HostPort| {
            assert_eq!(HostPort::parse(text), Ok(expected), "{text}");
        };

        check("127.0.0.1:9092", host_port(None, "127.0.0.1", 9092));
        check("Broker1.Example.org:9092", host_port(None, "broker1.example.org", 9092));
        check("PLAINTEXT://:9092", host_port(Some("PLAINTEXT"), "", 9092));
        check("internal://b:1/", host_port(Some("INTERNAL"), "b", 1));
        check("[2001:DB8::1]:9092", host_port(None, "2001:db8::1", 9092));

        for invalid in ["", "host", "host:65536", "[]:1", "::1:9092", "a b:1", "://a:1"] {
            assert!(HostPort::parse(invalid).is_err(), "{invalid}");
        }
        assert!(HostPort::parse_list("A://a:1,a://a:2").unwrap_err().contains("two"));
        assert!(HostPort::parse_list(" , ").is_err());

        assert_eq!(HostPort::parse_and_resolve("LOCALHOST:5"), Ok(([127, 0, 0, 1], 5).into()));
        assert_eq!(HostPort::parse_and_resolve("plaintext://:5"), Ok(([0, 0, 0, 0], 5).into()));
    }

    #[test]
    fn an_advertised_ipv6_address_needs_no_brackets() {
        let check = |text: &str, expected: &str| {
            let addresses = HostPort::parse_advertised_list(text).unwrap();
            let texts: Vec<String> = addresses.iter().map(HostPort::to_string).collect();
            assert_eq!(texts.join(","), expected);
        };

        check("2001:db8::1:9092", "[2001:db8::1]:9092");
        check("A://::1:1, B://b:2", "A://[::1]:1,B://b:2");
        check("0.0.0.0:9092", "0.0.0.0:9092");

        for invalid in ["2001:db8::1", "0.0.0.0:0", "*:9092"] {
            assert!(HostPort::parse_advertised_list(invalid).is_err(), "{invalid}");
        }
    }

    fn check(listen: &str, advertise: &str) -> Result<String, String> {
        let listen = HostPort::parse_list(listen).unwrap();
        let advertise = match advertise {
            "" => Vec::new(),
            text => HostPort::parse_list(text).unwrap(),
        };

        let built = build_listeners(&listen, &advertise)?;
        let lines = built.iter().map(|l| {
            format!("{} {} {}:{}", l.name, l.bind_address, l.advertised_host, l.advertised_port)
        });
        Ok(lines.collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn each_listener_gets_its_advertised_address() {
        let good = |listen, advertise, expected: &str| {
            assert_eq!(check(listen, advertise).as_deref(), Ok(expected));
        };
        good("127.0.0.1:5", "", "PLAINTEXT 127.0.0.1:5 127.0.0.1:5");
        good("SSL://localhost:5", "", "SSL 127.0.0.1:5 localhost:5");
        good("0.0.0.0:5", "b:6", "PLAINTEXT 0.0.0.0:5 b:6");
        good("0.0.0.0:5", "EXTERNAL://b:6", "PLAINTEXT 0.0.0.0:5 b:6");
        good(
            "INTERNAL://0.0.0.0:5,EXTERNAL://0.0.0.0:6",
            "EXTERNAL://localhost:16,INTERNAL://b:5",
            "INTERNAL 0.0.0.0:5 b:5, EXTERNAL 0.0.0.0:6 localhost:16",
        );

        let bad = |listen, advertise, expected_error: &str| {
            let refused = check(listen, advertise).unwrap_err();
            assert!(refused.contains(expected_error), "{refused}");
        };
        bad("0.0.0.0:5", "", "--advertise-kafka");
        bad("127.0.0.1:0", "", "port 0");
        bad("A://0.0.0.0:5,B://0.0.0.0:6", "A://a:5", "0.0.0.0:6 listens on every");
        bad("A://127.0.0.1:5,B://127.0.0.1:6", "C://c:5,A://a:1", "address of C");
        bad("A://0.0.0.0:5,B://127.0.0.1:5", "A://a:5", "share port 5");
    }
}
