//! Determines whether a request comes from a user of this machine, who may see more without a
//! login.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::HOST;

/// The headers that mark a request as forwarded. A proxy on this machine adds one of them to the
/// requests that it receives from elsewhere.
const FORWARDED/*>PROXY_HEADERS*/: [&str; 6] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

/// Where an HTTP request comes from, according to its socket addresses and headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin/*>HttpOrigin*/ {
    /// A client on this machine has connected directly, to `localhost` or an IP address.
    Loopback,
    /// The client is on another machine, or a local proxy has forwarded the request.
    Network,
    /// The request comes from loopback, but its `Host` is neither `localhost` nor an IP address.
    /// Another site may have pointed its name at 127.0.0.1, so that its script can read this node
    /// through a browser on this machine (DNS rebinding).
    ForeignName/*>UntrustedHostName*/,
}

/// The IP addresses of both ends of a connection.
#[derive(Clone, Copy)]
pub(super) struct Ends/*>ConnectionAddresses*/ {
    pub(super) peer: IpAddr,
    pub(super) local: IpAddr,
}

impl Origin {
    /// Determines the origin of a request from its connection's addresses, its `Host` header and
    /// any proxy headers.
    pub(super) fn of/*>classify*/(Ends { peer, local }: Ends, headers: &HeaderMap) -> Self {
        if !peer.to_canonical().is_loopback() {
            return Self::Network;
        }
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        // Check the name before the proxy headers, because a script can set those headers too.
        if !host.is_some_and(is_beyond_dns) {
            return Self::ForeignName;
        }
        // The sidecar of a service mesh connects from loopback to the machine's own address.
        let is_from_sidecar = !local.to_canonical().is_loopback();
        if is_from_sidecar || FORWARDED.iter().any(|name| headers.contains_key(*name)) {
            Self::Network
        } else {
            Self::Loopback
        }
    }
}

/// Returns whether the host of `host[:port]` is an IP address or `localhost`, which no DNS server
/// can redirect.
fn is_beyond_dns/*>is_ip_or_localhost*/(authority: &str) -> bool {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let unbracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    host.eq_ignore_ascii_case("localhost") || unbracketed.unwrap_or(host).parse::<IpAddr>().is_ok()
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
