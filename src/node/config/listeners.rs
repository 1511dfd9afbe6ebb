//! Where clients of Kafka's protocol come in, and what they are told to connect to.
//!
//! As in Kafka, there may be several listeners, each with a name: one for containers, one for the host.
//! A client is told the address of the listener that it came by.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use corelog_front::kafka::Listener;

/// The name of a listener that is given none.
pub(crate) const PLAINTEXT: &str = "PLAINTEXT";

/// Each has tables of its own.
const LISTENERS_MAX: usize = 8;

/// An address, and whose it is: `INTERNAL://broker:9092`, or without a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HostPort {
    /// In capitals.
    pub(crate) name: Option<String>,
    /// Empty: every address.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The address of `host`, once the start has looked it up.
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
    pub(crate) fn of(host: String, port: u16) -> Self {
        Self {
            name: None,
            host,
            port,
            resolved: None,
        }
    }

    pub(crate) fn loopback(port: u16) -> Self {
        Self::of("127.0.0.1".into(), port)
    }

    /// A host and a port that others can reach.
    ///
    /// # Errors
    /// As [`HostPort::for_clients`].
    pub(crate) fn reachable(text: &str) -> Result<Self, String> {
        Self::parse(text.trim())?.for_clients()
    }

    /// What clients are told. An IPv6 address may stand without brackets: there is always a port behind it.
    /// `0.0.0.0` leads each client to its own machine, which is enough for those beside the broker.
    ///
    /// # Errors
    /// As [`HostPort::all`]; a host or a port is missing.
    pub(crate) fn advertised(text: &str) -> Result<Vec<Self>, String> {
        let parts = text.split(',').map(str::trim).map(|part| {
            let (name, address) = part.split_at(part.find("://").map_or(0, |at| at + 3));
            match address.rsplit_once(':') {
                Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => {
                    format!("{name}[{host}]:{port}")
                }
                _ => part.to_owned(),
            }
        });
        let places = Self::all(&parts.collect::<Vec<_>>().join(","))?;
        let of_clients = |place: Self| {
            if place.is_anywhere() && place.port > 0 {
                Ok(place)
            } else {
                place.for_clients()
            }
        };
        places.into_iter().map(of_clients).collect()
    }

    /// As in Kafka, an advertised address without a host has the name of this machine. It stays without one if the
    /// kernel doesn't tell.
    pub(crate) fn or_host_name(mut self) -> Self {
        if self.host.is_empty() {
            let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
            self.host = name.unwrap_or_default().trim().to_lowercase();
        }
        self
    }

    /// Whether it is written as the address that stands for every one.
    pub(crate) fn is_anywhere(&self) -> bool {
        let address = self.host.parse::<IpAddr>();
        address.is_ok_and(|address| address.is_unspecified())
    }

    /// None if it is written as an address, or stands for every one.
    pub(crate) fn host_name(&self) -> Option<&str> {
        // An IPv6 address with a zone doesn't parse, and is no name either.
        let is_address = self.host.contains(':') || self.host.parse::<IpAddr>().is_ok();
        Some(self.host.as_str()).filter(|host| !is_address && !matches!(*host, "" | "*"))
    }

    pub(crate) fn name_or_default(&self) -> &str {
        self.name.as_deref().unwrap_or(PLAINTEXT)
    }

    /// Each part of a list.
    ///
    /// # Errors
    /// A part that is no address; two of one name.
    pub(crate) fn all(text: &str) -> Result<Vec<Self>, String> {
        let parts = text.split(',').map(str::trim);
        let parts = parts.filter(|part| !part.is_empty());
        let places: Vec<Self> = parts.map(Self::parse).collect::<Result<_, _>>()?;
        for (at, place) in places.iter().enumerate() {
            if places[..at].iter().any(|other| other.name == place.name) {
                let name = place.name.as_deref().unwrap_or(PLAINTEXT);
                return Err(format!("has two addresses of the name {name}"));
            }
        }
        if places.is_empty() {
            return Err("has no address".into());
        }
        Ok(places)
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (name, address) = match text.split_once("://") {
            Some((name, address)) => (Some(name.trim().to_uppercase()), address),
            None => (None, text),
        };
        let wrong = || {
            let address = "is HOST:PORT, such as broker1.example.org:9092";
            match &name {
                Some(name) => format!("{address}; here behind {name}://"),
                None => address.to_owned(),
            }
        };
        if name.as_deref().is_some_and(str::is_empty) {
            return Err(wrong());
        }
        let (host, port) = address
            .trim_end_matches('/')
            .rsplit_once(':')
            .ok_or_else(wrong)?;
        let port = port.parse().map_err(|_| wrong())?;
        // Brackets are how an IPv6 address is told from its port; clients get it without them.
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        if bare.is_none() && host.contains(':') || bare == Some("") || host.contains(' ') {
            return Err(wrong());
        }
        let host = bare.unwrap_or(host).to_lowercase();
        Ok(Self {
            name,
            ..Self::of(host, port)
        })
    }

    /// For clients: a host and a port are needed.
    ///
    /// # Errors
    /// One of them is missing.
    pub(crate) fn for_clients(self) -> Result<Self, String> {
        if matches!(self.host.as_str(), "" | "*" | "0.0.0.0" | "::") || self.port == 0 {
            let example = "such as broker1.example.org:9092";
            return Err(format!(
                "is a host and a port that clients can reach, {example}"
            ));
        }
        Ok(self)
    }

    /// Where to listen. A name is looked up here and now, unless it is resolved already.
    ///
    /// # Errors
    /// This host does not know the name.
    pub(crate) fn resolve(&self) -> Result<SocketAddr, String> {
        let any = matches!(self.host.as_str(), "" | "*");
        let host = if any { "0.0.0.0" } else { self.host.as_str() };
        // Which of its addresses a host's table names first differs; clients and tests mean this one.
        let host = if host == "localhost" {
            "127.0.0.1"
        } else {
            host
        };
        if let Some(address) = self.resolved.or(host.parse().ok()) {
            return Ok(SocketAddr::new(address, self.port));
        }
        let found = (host, self.port).to_socket_addrs();
        let found = found.map_err(|error| error.to_string());
        let found = found.and_then(|mut found| found.next().ok_or("it has no address".into()));
        found.map_err(|why| {
            format!(
                "names {host}, which this host does not know ({why}): give an address such as \
                 127.0.0.1:{port}, or 0.0.0.0:{port} for every address of this host",
                port = self.port
            )
        })
    }

    /// The address of a setting that has only one, and no name: `PLAINTEXT://` is passed over.
    ///
    /// # Errors
    /// As [`HostPort::parse`] and [`HostPort::resolve`].
    pub(crate) fn one(text: &str) -> Result<SocketAddr, String> {
        Self::parse(text.trim())?.resolve()
    }
}

/// What clients are told, as Kafka writes it.
pub(crate) fn told(listener: &Listener) -> String {
    let place = HostPort {
        name: Some(listener.name.clone()),
        ..HostPort::of(listener.host.clone(), listener.port)
    };
    place.to_string()
}

/// Puts listeners and what clients are told together.
///
/// # Errors
/// What clients can't be told, and what to say instead.
pub(crate) fn listeners(
    listen: &[HostPort],
    advertise: &[HostPort],
) -> Result<Vec<Listener>, String> {
    if listen.len() > LISTENERS_MAX {
        let count = listen.len();
        return Err(format!(
            "there are {count} listeners, and {LISTENERS_MAX} are possible"
        ));
    }
    // One listener and one address belong together, whatever they are called.
    let is_pair = listen.len() == 1 && advertise.len() == 1;
    let stranger = advertise.iter().map(HostPort::name_or_default);
    let stranger = stranger.into_iter().find(|name| {
        let known = listen.iter().any(|place| place.name_or_default() == *name);
        !known && !is_pair
    });
    if let Some(stranger) = stranger {
        let names: Vec<&str> = listen.iter().map(HostPort::name_or_default).collect();
        return Err(format!(
            "clients are told an address of {stranger}, and the listeners are {}: name each as \
             NAME://HOST:PORT",
            names.join(", ")
        ));
    }
    let mut all: Vec<Listener> = Vec::new();
    for place in listen {
        let name = place.name_or_default();
        let told = advertise
            .iter()
            .find(|told| is_pair || told.name_or_default() == name);
        let listener = listener(place, told)?;
        let overlaps = |other: &&Listener| {
            let one = other.at;
            let two = listener.at;
            let any = one.ip().is_unspecified() || two.ip().is_unspecified();
            one.port() == two.port() && (any || one.ip() == two.ip())
        };
        if let Some(other) = all.iter().find(overlaps) {
            return Err(format!(
                "the listeners {} and {name} share port {}: give each its own",
                other.name, place.port
            ));
        }
        all.push(listener);
    }
    Ok(all)
}

fn listener(place: &HostPort, told: Option<&HostPort>) -> Result<Listener, String> {
    let at = place
        .resolve()
        .map_err(|why| format!("kafka.listen {why}"))?;
    if told.is_none() && at.ip().is_unspecified() {
        return Err(format!(
            "{at} listens on every address, so clients must be told one: \
             add --advertise-kafka HOST:PORT"
        ));
    }
    if told.is_none() && at.port() == 0 {
        return Err("port 0 gives a port that clients cannot be told: name one".into());
    }
    // Clients check the host that they are told against the certificate, so a name must stay a name.
    let host = told.map(|told| told.host.as_str()).or(place.host_name());
    Ok(Listener {
        name: place.name_or_default().to_owned(),
        at,
        host: host.map_or(at.ip().to_string(), str::to_owned),
        port: told.map_or(at.port(), |told| told.port),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(name: Option<&str>, host: &str, port: u16) -> HostPort {
        HostPort {
            name: name.map(str::to_owned),
            ..HostPort::of(host.to_owned(), port)
        }
    }

    #[test]
    fn addresses_as_people_write_them() {
        let check = |text: &str, expected: HostPort| {
            assert_eq!(HostPort::parse(text), Ok(expected), "{text}");
        };
        check("127.0.0.1:9092", place(None, "127.0.0.1", 9092));
        check(
            "Broker1.Example.org:9092",
            place(None, "broker1.example.org", 9092),
        );
        check("PLAINTEXT://:9092", place(Some("PLAINTEXT"), "", 9092));
        check("internal://b:1/", place(Some("INTERNAL"), "b", 1));
        check("[2001:DB8::1]:9092", place(None, "2001:db8::1", 9092));
        for wrong in [
            "",
            "host",
            "host:65536",
            "[]:1",
            "::1:9092",
            "a b:1",
            "://a:1",
        ] {
            assert!(HostPort::parse(wrong).is_err(), "{wrong}");
        }
        assert!(
            HostPort::all("A://a:1,a://a:2")
                .unwrap_err()
                .contains("two")
        );
        assert!(HostPort::all(" , ").is_err());
        assert_eq!(HostPort::one("LOCALHOST:5"), Ok(([127, 0, 0, 1], 5).into()));
        assert_eq!(
            HostPort::one("plaintext://:5"),
            Ok(([0, 0, 0, 0], 5).into())
        );
    }

    #[test]
    fn clients_may_be_told_an_address_without_brackets() {
        let check = |text: &str, expected: &str| {
            let places = HostPort::advertised(text).unwrap();
            let texts: Vec<String> = places.iter().map(HostPort::to_string).collect();
            assert_eq!(texts.join(","), expected);
        };
        check("2001:db8::1:9092", "[2001:db8::1]:9092");
        check("A://::1:1, B://b:2", "A://[::1]:1,B://b:2");
        check("0.0.0.0:9092", "0.0.0.0:9092");
        for wrong in ["2001:db8::1", "0.0.0.0:0", "*:9092"] {
            assert!(HostPort::advertised(wrong).is_err(), "{wrong}");
        }
    }

    fn check(listen: &str, advertise: &str) -> Result<String, String> {
        let listen = HostPort::all(listen).unwrap();
        let advertise = match advertise {
            "" => Vec::new(),
            text => HostPort::all(text).unwrap(),
        };
        let found = listeners(&listen, &advertise)?;
        let lines = found
            .iter()
            .map(|l| format!("{} {} {}:{}", l.name, l.at, l.host, l.port));
        Ok(lines.collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn each_listener_has_what_its_clients_are_told() {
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
        let bad = |listen, advertise, why: &str| {
            let refused = check(listen, advertise).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        };
        bad("0.0.0.0:5", "", "--advertise-kafka");
        bad("127.0.0.1:0", "", "port 0");
        bad(
            "A://0.0.0.0:5,B://0.0.0.0:6",
            "A://a:5",
            "0.0.0.0:6 listens on every",
        );
        bad(
            "A://127.0.0.1:5,B://127.0.0.1:6",
            "C://c:5,A://a:1",
            "address of C",
        );
        bad("A://0.0.0.0:5,B://127.0.0.1:5", "A://a:5", "share port 5");
    }
}
