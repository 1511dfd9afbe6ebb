//! Whether a request without a login comes from somebody at this machine.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::HOST;

/// A proxy on this machine adds one of these to what it has got from elsewhere.
const FORWARDED: [&str; 6] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    Loopback,
    Network,
    /// From loopback, for a name that is not loopback's. Another site may have pointed its name at 127.0.0.1, so that
    /// its script can read this node through the browser of somebody at this machine (DNS rebinding).
    ForeignName,
}

/// The two addresses of a connection.
#[derive(Clone, Copy)]
pub(super) struct Ends {
    pub(super) peer: IpAddr,
    pub(super) local: IpAddr,
}

impl Origin {
    pub(super) fn of(Ends { peer, local }: Ends, headers: &HeaderMap) -> Self {
        if !peer.to_canonical().is_loopback() {
            return Self::Network;
        }
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        // A script can set the headers of proxies too, so they excuse no name.
        if !host.is_some_and(is_beyond_dns) {
            return Self::ForeignName;
        }
        // The sidecar of a service mesh connects from loopback to the machine's own address.
        let is_passed_on = !local.to_canonical().is_loopback();
        if is_passed_on || FORWARDED.iter().any(|name| headers.contains_key(*name)) {
            Self::Network
        } else {
            Self::Loopback
        }
    }
}

/// Whether nobody else decides where this host is: it is an address, or `localhost`.
fn is_beyond_dns(authority: &str) -> bool {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    host.eq_ignore_ascii_case("localhost") || bare.unwrap_or(host).parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(peer: &str, headers: &[(&'static str, &str)], expected: Origin) {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, value.parse().unwrap());
        }
        let peer = peer.parse().unwrap();
        let local = [127, 0, 0, 1].into();
        assert_eq!(Origin::of(Ends { peer, local }, &map), expected);
        let local = [192, 0, 2, 1].into();
        assert_ne!(Origin::of(Ends { peer, local }, &map), Origin::Loopback);
    }

    #[test]
    fn only_loopback_by_its_own_name_is_this_machine() {
        for host in [
            "localhost",
            "LOCALHOST:9644",
            "127.0.0.1:1",
            "[::1]:9644",
            "[::1]",
        ] {
            check("::ffff:127.0.0.1", &[("host", host)], Origin::Loopback);
            check("192.0.2.7", &[("host", host)], Origin::Network);
        }
        for host in [
            "other.test",
            "localhost.other.test:9644",
            "127.0.0.1.other.test",
            "",
        ] {
            check("::1", &[("host", host)], Origin::ForeignName);
            let proxied = [("host", host), ("forwarded", "for=192.0.2.7")];
            check("::1", &proxied, Origin::ForeignName);
        }
        check("::1", &[], Origin::ForeignName);
        let proxied = [("host", "localhost"), ("x-forwarded-for", "192.0.2.7")];
        check("::1", &proxied, Origin::Network);
    }
}
