//! Determines whether a request comes from a user of this machine, who may see more without a
//! login.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::HOST;

/// The headers that mark a request as forwarded. A proxy on this machine adds one of them to the
/// requests that it receives from elsewhere.
const PROXY_HEADERS: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// Where an HTTP request comes from, according to its socket addresses and headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HttpOrigin {
    /// A client on this machine has connected directly, to `localhost` or an IP address.
    Loopback,
    /// The client is on another machine, or a local proxy has forwarded the request.
    Network,
    /// The request comes from loopback, but its `Host` is neither `localhost` nor an IP address.
    /// Another site may have pointed its name at 127.0.0.1, so that its script can read this node
    /// through a browser on this machine (DNS rebinding).
    UntrustedHostName,
}

/// The IP addresses of both ends of a connection.
#[derive(Clone, Copy)]
pub(super) struct ConnectionAddresses {
    pub(super) peer: IpAddr,
    pub(super) local: IpAddr,
}

impl HttpOrigin {
    /// Determines the origin of a request from its connection's addresses, its `Host` header and
    /// any proxy headers.
    pub(super) fn classify(
        ConnectionAddresses { peer, local }: ConnectionAddresses,
        headers: &HeaderMap,
    ) -> Self {
        if !peer.to_canonical().is_loopback() {
            return Self::Network;
        }

        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        // Check the name before the proxy headers, because a script can set those headers too.
        if !host.is_some_and(is_ip_or_localhost) {
            return Self::UntrustedHostName;
        }

        // The sidecar of a service mesh connects from loopback to the machine's own address.
        let is_from_sidecar = !local.to_canonical().is_loopback();
        if is_from_sidecar || PROXY_HEADERS.iter().any(|name| headers.contains_key(*name)) {
            Self::Network
        } else {
            Self::Loopback
        }
    }
}

/// Returns whether the host of `host[:port]` is an IP address or `localhost`, which no DNS server
/// can redirect.
fn is_ip_or_localhost(authority: &str) -> bool {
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
    fn check(peer: &str, headers: &[(&'static str, &str)], expected: HttpOrigin) {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, value.parse().unwrap());
        }

        let peer = peer.parse().unwrap();
        let local = [127, 0, 0, 1].into();
        assert_eq!(HttpOrigin::classify(ConnectionAddresses { peer, local }, &map), expected);

        let local = [192, 0, 2, 1].into();
        assert_ne!(
            HttpOrigin::classify(ConnectionAddresses { peer, local }, &map),
            HttpOrigin::Loopback
        );
    }

    #[test]
    fn only_loopback_by_its_own_name_is_this_machine() {
        for host in ["localhost", "LOCALHOST:9644", "127.0.0.1:1", "[::1]:9644", "[::1]"] {
            check("::ffff:127.0.0.1", &[("host", host)], HttpOrigin::Loopback);
            check("192.0.2.7", &[("host", host)], HttpOrigin::Network);
        }

        for host in ["other.test", "localhost.other.test:9644", "127.0.0.1.other.test", ""] {
            check("::1", &[("host", host)], HttpOrigin::UntrustedHostName);
            let proxied = [("host", host), ("forwarded", "for=192.0.2.7")];
            check("::1", &proxied, HttpOrigin::UntrustedHostName);
        }
        check("::1", &[], HttpOrigin::UntrustedHostName);

        let proxied = [("host", "localhost"), ("x-forwarded-for", "192.0.2.7")];
        check("::1", &proxied, HttpOrigin::Network);
    }
}
