//! Notices when this machine loses an address on which the node listens. The kernel keeps such a
//! socket open without an error, but no connection arrives any more.
//!
//! | the lost addresses | the node |
//! |---|---|
//! | all come from host names that now resolve to new local addresses | restarts there |
//! | any other | reports the loss until they return |
//!
//! The node never moves to an address that the machine already had at the start. That address may
//! be on another network, which the operator did not choose.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use corelog_config::{NodeSettings, needs_name_server};
use corelog_rt::{Runtime, Shared, timeout};

use crate::local_names::local_addresses;
use crate::peer_address::{PeerAddress, RESOLVE_TIMEOUT};

/// The pause between two checks of the addresses.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the local addresses of all listeners. It lives on the housekeeping thread.
pub struct AddressWatch(Shared<WatchState>);

/// The addresses that an [`AddressWatch`] checks, and its latest result.
#[derive(Default)]
struct WatchState {
    watched: Vec<WatchedAddress>,
    /// All addresses that the machine had when the watch began.
    initial_addresses: Vec<IpAddr>,
    /// The message about the lost addresses, if there are any.
    problem: Option<String>,
}

/// A local address on which a listener depends.
#[derive(Clone)]
struct WatchedAddress {
    /// The setting that changes the address.
    setting: &'static str,
    ip: IpAddr,
    /// The host name from which a restart would take the address. `None` if it is fixed.
    host: Option<String>,
}

impl Default for AddressWatch {
    /// Creates a watch without addresses.
    fn default() -> Self {
        Self(Shared::new(WatchState::default()))
    }
}

impl AddressWatch {
    /// Sets the addresses to watch. Those that the machine lacks now are left out: they belong to
    /// a NAT, or float between machines.
    pub fn begin(&self, rt: &Runtime, settings: &NodeSettings, peers: Option<&PeerAddress>) {
        let mut watched = listener_addresses(settings, peers);
        watched.retain(|WatchedAddress { ip, .. }| {
            !ip.is_loopback() && !ip.is_unspecified() && rt.has_address(*ip)
        });

        self.0.with(|state| {
            state.watched = watched;
            state.initial_addresses = Vec::from_iter(local_addresses());
        });
    }

    /// Returns the message for `/ready` and health while an address is lost.
    pub fn problem(&self) -> Option<String> {
        self.0.with(|state| state.problem.clone())
    }

    /// Keeps [`AddressWatch::problem`] current, and returns once a restart would replace every lost
    /// address. Cancel-safe.
    pub async fn wait_until_moved(&self, rt: &Runtime) {
        loop {
            rt.sleep(CHECK_INTERVAL).await;

            let mut lost = self.0.with(|state| state.watched.clone());
            lost.retain(|address| !rt.has_address(address.ip));
            // Without a free file descriptor, the check fails for every address.
            if !lost.is_empty() && !rt.has_address(Ipv4Addr::LOCALHOST.into()) {
                continue;
            }

            self.set_problem(describe_loss(&lost));
            if let Some(ip) = self.find_replacements(rt, &lost).await {
                tracing::warn!("the node restarts to listen on its new address {ip}");
                return;
            }
        }
    }

    /// Stores the result of a check, and logs it if it has changed.
    fn set_problem(&self, problem: Option<String>) {
        if problem == self.problem() {
            return;
        }
        match &problem {
            Some(message) => tracing::error!("{message}"),
            None => tracing::info!("this machine has the addresses of all listeners again"),
        }
        self.0.with(|state| state.problem = problem);
    }

    /// Returns the first new address if each of `lost` has one. Otherwise a restart would fail.
    async fn find_replacements(&self, rt: &Runtime, lost: &[WatchedAddress]) -> Option<IpAddr> {
        let mut first = None;
        for address in lost {
            let lookup = timeout(rt, RESOLVE_TIMEOUT, rt.resolve(address.host.as_ref()?));
            let resolved = lookup.await.ok()?.ok()?;
            let replacement = self
                .0
                .with(|state| select_replacement(address.ip, &resolved, &state.initial_addresses));
            first.get_or_insert(replacement.filter(|ip| rt.has_address(*ip))?);
        }
        first
    }
}

/// Lists the address of each listener. For a listener on every address, that is the advertised one.
fn listener_addresses(settings: &NodeSettings, peers: Option<&PeerAddress>) -> Vec<WatchedAddress> {
    let host_of = |setting: &str, index: usize, default: Option<&String>| {
        let host = match settings.listen_addresses.get(setting) {
            Some(configured) => &configured.get(index)?.host,
            None => default?,
        };
        (needs_name_server(host) && !settings.is_read_from_pipe).then(|| host.clone())
    };

    let mut addresses = Vec::new();
    let mut add = |setting, ip, host| addresses.push(WatchedAddress { setting, ip, host });
    let mut advertised = Vec::new();

    // Other nodes can follow only a node that they know by a host name.
    let peer_host = peers
        .filter(|peers| needs_name_server(&peers.name.host))
        .and_then(|peers| host_of("peers.listen", 0, Some(&peers.name.host)));
    if let Some(PeerAddress { name, listen }) = peers {
        add("peers.listen", listen.ip(), peer_host.clone());
        advertised.push(("peers.advertise", listen.ip(), name.host.clone()));
    }

    for (index, listener) in settings.listeners().into_iter().flatten().enumerate() {
        let ip = listener.bind_address.ip();
        add("kafka.listen", ip, host_of("kafka.listen", index, peer_host.as_ref()));
        advertised.push(("kafka.advertise", ip, listener.advertised_host));
    }

    let native = settings.native_listen().ok().flatten();
    if let Some(listen) = native {
        let host = settings.native_advertised_host(listen);
        advertised.push(("native.advertise", listen.ip(), host));
    }

    for (setting, listen) in [
        ("native.listen", native),
        ("http.listen", Some(settings.http_listen)),
        ("metrics.listen", settings.metrics_listen),
        ("registry.listen", settings.registry_listen),
    ] {
        if let Some(listen) = listen {
            add(setting, listen.ip(), host_of(setting, 0, None));
        }
    }

    for (setting, listen_ip, host) in advertised {
        if listen_ip.is_unspecified()
            && let Ok(ip) = host.parse()
        {
            add(setting, ip, None);
        }
    }

    addresses
}

/// Returns the only address of `lost`'s family that its host name resolves to, if that address is
/// new and other machines can reach it.
fn select_replacement(lost: IpAddr, resolved: &[IpAddr], initial: &[IpAddr]) -> Option<IpAddr> {
    let mut candidates = resolved.iter().copied().filter(|ip| {
        let is_link_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        ip.is_ipv4() == lost.is_ipv4()
            && !ip.is_loopback()
            && !ip.is_unspecified()
            && !is_link_local
    });

    let first = candidates.next()?;
    let is_new = first != lost && !initial.contains(&first);
    (is_new && candidates.all(|other| other == first)).then_some(first)
}

/// Builds the message about the `lost` addresses, with the remedy. `None` if there are none.
fn describe_loss(lost: &[WatchedAddress]) -> Option<String> {
    let first = lost.first()?;
    let listed: Vec<String> =
        lost.iter().map(|address| format!("{} ({})", address.setting, address.ip)).collect();
    let remedy = match &first.host {
        Some(host) if lost.iter().all(|address| address.host.is_some()) => {
            format!("let {host} resolve to the new one. Restart the node if it doesn't follow")
        }
        _ => "restart the node with its new listen and advertised addresses".to_owned(),
    };

    Some(format!(
        "the node's machine no longer has the address of {}, so no connection arrives there: restore the \
         address, or {remedy}",
        listed.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_moves_only_to_a_single_new_address() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        for (resolved, expected) in [
            ("10.0.0.2", Some("10.0.0.2")),
            ("127.0.1.1 2001:db8::1 10.0.0.2 10.0.0.2", Some("10.0.0.2")),
            ("10.0.0.1", None),
            ("10.0.0.2 10.0.0.1", None),
            ("192.0.2.1", None),
            ("127.0.0.2", None),
            ("0.0.0.0", None),
            ("169.254.3.4", None),
        ] {
            let addresses: Vec<IpAddr> = resolved.split(' ').map(ip).collect();
            let selected = select_replacement(ip("10.0.0.1"), &addresses, &[ip("192.0.2.1")]);
            assert_eq!(selected, expected.map(ip), "{resolved}");
        }
    }
}
