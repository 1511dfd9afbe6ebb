//! Which of the names in `--join` is this node, and where it listens.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use corelog_rt::{Runtime, Task, timeout};

use crate::config::Settings;
use crate::config::listeners::HostPort;
use crate::config::peer_name::{PeerName, in_order, list};
use crate::config::settings::KAFKA_PORT;
use crate::error::Error;
use crate::host::{default_ports, default_route};

/// Of several nodes on one machine, the first has this port.
const PEERS_PORT: u16 = 9292;
/// A name server that is silent for longer is taken for one that does not know.
pub(crate) const RESOLVE_MAX: Duration = Duration::from_secs(5);

/// This node among others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PeerAddress {
    pub(crate) name: PeerName,
    /// Where core 0 listens for peers.
    pub(crate) listen: SocketAddr,
}

/// Why this node doesn't know its name, or where to listen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Unplaced {
    /// The name server or the network may know better soon, so the start waits.
    Late(String),
    /// A person has to change something.
    Wrong(String),
}

impl From<String> for Unplaced {
    fn from(why: String) -> Self {
        Self::Wrong(why)
    }
}

impl From<Unplaced> for Error {
    fn from((Unplaced::Late(reason) | Unplaced::Wrong(reason)): Unplaced) -> Self {
        Self::new(reason)
    }
}

/// Where a name leads, seen from this machine.
#[derive(Clone, Debug)]
struct Resolution {
    name: PeerName,
    /// Or why there are none.
    addresses: Result<Vec<IpAddr>, String>,
    /// Those that belong to this machine.
    here: Vec<IpAddr>,
}

/// Finds this node, whose own name is among `names` if there are any, and fills in what the settings leave open:
/// it serves Kafka's clients on the same address, under the same name. None if it listens for no peers. `last` is
/// where a member's name has led before, and `others` is where the other members were.
///
/// # Errors
/// What to add to the command line.
pub(crate) async fn locate(
    rt: &Runtime,
    settings: &mut Settings,
    names: &[PeerName],
    last: Option<IpAddr>,
    others: &[IpAddr],
) -> Result<Option<PeerAddress>, Unplaced> {
    let own = match (names, settings.peers_listen) {
        ([], None) => return Ok(None),
        ([], Some(listen)) => PeerAddress {
            name: match &settings.peers_advertise {
                Some(name) => name.clone(),
                None if listen.ip().is_unspecified() => {
                    return Err(format!(
                        "peers.listen is {listen}, which is every address, so other nodes must be told \
                         one: add --advertise-peers HOST:PORT"
                    ).into());
                }
                None => PeerName::of(listen),
            },
            listen,
        },
        (names, listen) => {
            let led = resolve_all(rt, names, last, others).await;
            let listen = listen.or_else(|| listen_beside_clients(settings, &led));
            find(&led, listen, settings.peers_advertise.as_ref())?
        }
    };
    if !names.is_empty() {
        default_kafka_listener(settings, &own);
    }
    Ok(Some(own))
}

/// How a name fits the address on which this node is told to listen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fit {
    Exact,
    OtherPort,
    /// It leads to another address of this machine.
    OtherAddress,
    /// Or it leads nowhere.
    OtherMachine,
}

/// `last` is where the name has led before.
pub(crate) async fn fit(
    rt: &Runtime,
    name: &PeerName,
    last: Option<IpAddr>,
    listen: Option<SocketAddr>,
) -> Fit {
    Resolution::find(rt, name.clone(), last).await.fit(listen)
}

/// Whether a blank node is one of those that it names.
pub(crate) enum Match {
    Here(PeerAddress),
    /// Or why it is none of them.
    Elsewhere(String),
}

/// As [`locate`] for a blank node, which may be none of `names`.
///
/// # Errors
/// It is not clear which of them it is.
pub(crate) async fn find_among(
    rt: &Runtime,
    settings: &mut Settings,
    names: &[PeerName],
) -> Result<Match, Unplaced> {
    let led = resolve_all(rt, names, None, &[]).await;
    let found = pick(
        led,
        settings.peers_listen,
        settings.peers_advertise.as_ref(),
    )?;
    if let Match::Here(own) = &found {
        default_kafka_listener(settings, own);
    }
    Ok(found)
}

/// A name that also leads to other machines is nobody's own: each of them would form a cluster under it.
fn pick(
    mut led: Vec<Resolution>,
    listen: Option<SocketAddr>,
    advertise: Option<&PeerName>,
) -> Result<Match, Unplaced> {
    // Several initial members find out from each other whether a name leads to the node that advertises it.
    let is_told = |one: &Resolution| led.len() > 1 && advertise == Some(&one.name);
    let shared = led.iter().filter(|one| one.is_shared() && !is_told(one));
    let shared: Vec<Resolution> = shared.cloned().collect();
    let is_shared = |one: &Resolution| shared.iter().any(|other| other.name == one.name);
    for one in led.iter_mut().filter(|one| is_shared(one)) {
        one.here.clear();
    }
    let may_be = |led: &Resolution| match advertise {
        Some(name) => led.name == *name,
        None => led.fit(listen) == Fit::Exact,
    };
    if led.iter().any(|one| may_be(one) && !is_shared(one)) {
        return find(&led, listen, advertise).map(Match::Here);
    }
    let why = match shared.first() {
        Some(one) => Some(format!(
            "{}, which is this machine and others, so it is no node's own name. List one name per initial node in --join",
            one.leads()
        )),
        None => choose(&led, listen, advertise).err(),
    };
    Ok(Match::Elsewhere(why.unwrap_or_else(|| nowhere(&led))))
}

/// The place of a node that no other one has named. `member` is one that it can reach: so this node is told by the
/// address from which it does, if the settings have no name.
///
/// # Errors
/// What to add to the command line.
pub(crate) async fn facing(
    rt: &Runtime,
    settings: &mut Settings,
    member: &PeerName,
) -> Result<PeerAddress, Unplaced> {
    let own = match (settings.peers_advertise.clone(), settings.peers_listen) {
        (Some(name), listen) => {
            let others = resolve(rt, member).await.unwrap_or_default();
            let led = resolve_all(rt, std::slice::from_ref(&name), None, &others).await;
            find(&led, listen, Some(&name))?
        }
        (None, Some(listen)) if !listen.ip().is_unspecified() => PeerAddress {
            name: PeerName::of(listen),
            listen,
        },
        (None, listen) => {
            let addresses = resolve(rt, member).await;
            let late = |why| Unplaced::Late(format!("waits for a way to {member}: {why}"));
            let from = rt.source_address(addresses.map_err(late)?[0]);
            let from = from.map_err(|error| late(error.to_string()))?;
            let port = listen.map_or(PEERS_PORT, |listen| listen.port());
            let seen = SocketAddr::new(from, port);
            PeerAddress {
                name: PeerName::of(seen),
                listen: listen.unwrap_or(seen),
            }
        }
    };
    default_kafka_listener(settings, &own);
    Ok(own)
}

/// Where a node listens for others if nobody has said so: beside Kafka's clients, so that nodes can join one that
/// runs alone. They are told the advertised host, or else the address.
pub(crate) fn by_default(settings: &Settings, cores: u16) -> Option<PeerAddress> {
    let listeners = settings
        .listeners()
        .ok()
        .filter(|_| settings.may_offer_peers())?;
    let first = listeners.first()?;
    let wanted = SocketAddr::new(first.at.ip(), PEERS_PORT);
    let listen = default_ports::for_peers(settings, wanted, cores)?;
    let mut advertised = settings.kafka_advertise.iter();
    let name = if advertised.any(|told| told.host == first.host) {
        format!("{}:{}", first.host, listen.port())
    } else {
        format!("{}:{}", first.at.ip(), listen.port())
    };
    Some(PeerAddress {
        name: name.parse().ok()?,
        listen,
    })
}

/// Where a member listens whose own name leads to no address of this machine that others reach. Some systems give
/// a machine's name to 127.0.1.1, and clients may come through another address.
fn listen_beside_clients(settings: &Settings, led: &[Resolution]) -> Option<SocketAddr> {
    let [Resolution { name, here, .. }] = led else {
        return None;
    };
    let is_hidden = !name.is_loopback() && here.iter().all(IpAddr::is_loopback);
    let first = settings.kafka_listen.first().filter(|_| is_hidden)?;
    let at = first.resolve().ok()?;
    (!at.ip().is_loopback()).then(|| SocketAddr::new(at.ip(), name.port))
}

/// Kafka's clients are served on the same address, under the same name, if nothing else is said.
fn default_kafka_listener(settings: &mut Settings, own: &PeerAddress) {
    if settings.kafka_listen.is_empty() {
        let host = own.listen.ip().to_string();
        settings.kafka_listen = vec![HostPort::of(host, KAFKA_PORT)];
    }
    if let ([first, ..], []) = (&settings.kafka_listen[..], &settings.kafka_advertise[..]) {
        settings.kafka_advertise = vec![HostPort {
            host: first.host_name().unwrap_or(&own.name.host).to_owned(),
            ..first.clone()
        }];
    }
}

/// Resolves all names at once, because each may wait for a silent name server. `others` are addresses of other nodes.
async fn resolve_all(
    rt: &Runtime,
    names: &[PeerName],
    last: Option<IpAddr>,
    others: &[IpAddr],
) -> Vec<Resolution> {
    let find = async move |rt: &Runtime, name| Resolution::find(rt, name, last).await;
    let mut led = Task::for_each(rt, names.to_vec(), find).await;
    if led.iter().any(|one| one.here.len() > 1) {
        let named = led.iter().flat_map(|one| one.addresses.iter().flatten());
        let remote = named
            .chain(others)
            .copied()
            .filter(|at| !rt.has_address(*at));
        let from = |to| rt.source_address(to).ok();
        let facing: Vec<IpAddr> = remote.filter_map(from).collect();
        let outward = default_route::gateway().and_then(from);
        led.iter_mut()
            .for_each(|one| prefer(&mut one.here, &facing, outward));
    }
    led
}

/// A machine's name may lead to all of its addresses, also to a bridge for containers. The first choice is one from
/// which this machine reaches other nodes, then the one of its default route.
fn prefer(here: &mut [IpAddr], facing: &[IpAddr], outward: Option<IpAddr>) {
    here.sort_by_key(|at| {
        if facing.contains(at) {
            0
        } else {
            1 + u8::from(Some(*at) != outward)
        }
    });
}

/// Where a name leads; see [`in_order`].
///
/// # Errors
/// Why it leads nowhere.
pub(crate) async fn resolve(rt: &Runtime, name: &PeerName) -> Result<Vec<IpAddr>, String> {
    in_order(look_up(rt, name).await)
}

/// The name server's answer as it is.
pub(crate) async fn look_up(rt: &Runtime, name: &PeerName) -> io::Result<Vec<IpAddr>> {
    let found = timeout(rt, RESOLVE_MAX, rt.resolve(&name.host)).await;
    found.unwrap_or_else(|_| Err(io::Error::other("no name server answers")))
}

impl Resolution {
    /// A name that leads nowhere at the moment is taken to lead where it did last.
    async fn find(rt: &Runtime, name: PeerName, last: Option<IpAddr>) -> Self {
        let addresses = resolve(rt, &name).await;
        let addresses = addresses.or_else(|why| last.map(|last| vec![last]).ok_or(why));
        let here = addresses.iter().flatten().copied();
        Self {
            name,
            here: here.filter(|address| rt.has_address(*address)).collect(),
            addresses,
        }
    }

    fn fit(&self, listen: Option<SocketAddr>) -> Fit {
        let leads_to = |at: IpAddr| {
            // Some systems give a machine's name to 127.0.1.1, and other machines know better.
            let is_hidden = self.here.iter().all(IpAddr::is_loopback) && !at.is_loopback();
            at.is_unspecified() || self.here.contains(&at) || is_hidden
        };
        match listen {
            _ if self.here.is_empty() => Fit::OtherMachine,
            Some(at) if !leads_to(at.ip()) => Fit::OtherAddress,
            Some(at) if at.port() != self.name.port => Fit::OtherPort,
            _ => Fit::Exact,
        }
    }

    /// Whether it leads to this machine and to another one. An address of the other family may be this machine's
    /// too, behind a translation.
    fn is_shared(&self) -> bool {
        let all = self.addresses.iter().flatten();
        let all = all.filter(|address| !address.is_loopback());
        let (here, elsewhere): (Vec<&IpAddr>, Vec<_>) = all.partition(|a| self.here.contains(a));
        let has_rival = |one: &&IpAddr| elsewhere.iter().any(|o| o.is_ipv4() == one.is_ipv4());
        here.iter().any(has_rival)
    }

    /// As people are told.
    fn leads(&self) -> String {
        let name = &self.name;
        match &self.addresses {
            Ok(addresses) => {
                let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
                format!("{name} is {}", addresses.join(" and "))
            }
            Err(why) => format!("{name}: {why}"),
        }
    }
}

fn find(
    led: &[Resolution],
    listen: Option<SocketAddr>,
    advertise: Option<&PeerName>,
) -> Result<PeerAddress, Unplaced> {
    let mine = choose(led, listen, advertise)?;
    let listen = match listen {
        Some(listen) => listen,
        None => SocketAddr::new(reachable(mine, led)?, mine.name.port),
    };
    Ok(PeerAddress {
        name: mine.name.clone(),
        listen,
    })
}

/// The name that is told, or else the only one that fits.
fn choose<'a>(
    led: &'a [Resolution],
    listen: Option<SocketAddr>,
    advertise: Option<&PeerName>,
) -> Result<&'a Resolution, String> {
    let names = list(&led.iter().map(|led| led.name.clone()).collect::<Vec<_>>());
    if let Some(name) = advertise {
        let told = led.iter().find(|led| led.name == *name);
        return told.ok_or_else(|| {
            format!("peers.advertise is {name}, which is none of the nodes in --join {names}")
        });
    }
    let is_single = led.len() == 1;
    // A single name is this node's, even while it leads nowhere.
    let here = led.iter().filter(|one| is_single || !one.here.is_empty());
    let here: Vec<&Resolution> = here.collect();
    let only = |fits: &dyn Fn(&Resolution) -> bool| {
        let mut fitting = here.iter().copied().filter(|led| fits(led));
        fitting.next().filter(|_| fitting.next().is_none())
    };
    if let Some(listen) = listen {
        let is_other = |led: &Resolution| led.fit(Some(listen)) == Fit::OtherAddress;
        let fits =
            |led: &Resolution| led.name.port == listen.port() && (is_single || !is_other(led));
        let exactly = only(&|led| fits(led) && led.here.contains(&listen.ip()));
        return exactly.or_else(|| only(&fits)).ok_or_else(|| {
            format!(
                "peers.listen is {listen}, and it is not clear which node of --join {names} that is: add \
                 --advertise-peers HOST:PORT with one of these names. A member may take a new name in that way"
            )
        });
    }
    let first = || only(&|led| led.name.port == PEERS_PORT);
    only(&|_| true)
        .or_else(first)
        .ok_or_else(|| match &here[..] {
            [] => nowhere(led),
            [one, ..] => format!(
                "{} are all this machine: say which one this node is, such as --listen-peers {}",
                list(&here.iter().map(|led| led.name.clone()).collect::<Vec<_>>()),
                SocketAddr::new(one.here[0], one.name.port)
            ),
        })
}

/// The address at which others can reach this node.
fn reachable(mine: &Resolution, all: &[Resolution]) -> Result<IpAddr, Unplaced> {
    let name = &mine.name;
    let Some(address) = mine.here.first() else {
        let why = format!(
            "{name} does not lead to an address of this machine ({}). If that stays so, say where to listen with \
             --listen-peers ADDRESS:{}. If this node has moved, give it its new name with --advertise-peers HOST:PORT",
            mine.leads(),
            name.port
        );
        return Err(Unplaced::Late(format!("waits for its own name: {why}")));
    };
    // Some systems give a machine's own name to 127.0.1.1.
    let elsewhere = all.iter().find(|other| other.here.is_empty());
    match elsewhere {
        // It may be a misspelt name of this machine, and then nothing is wrong with the address.
        Some(other) if address.is_loopback() && other.addresses.is_err() => Err(format!(
            "{}. Correct it in --join. If it is another machine, which cannot reach {address}, say where to \
             listen with --listen-peers ADDRESS:{}",
            other.leads(),
            name.port
        ).into()),
        Some(other) if address.is_loopback() => Err(format!(
            "{name} is {address} on this machine, where {} cannot reach it: correct /etc/hosts, or say \
             where to listen with --listen-peers ADDRESS:{}",
            other.name, name.port
        ).into()),
        _ => Ok(*address),
    }
}

fn nowhere(led: &[Resolution]) -> String {
    let all: Vec<String> = led.iter().map(Resolution::leads).collect();
    format!(
        "no name of this node leads to this machine ({}): correct the names, or add --advertise-peers \
         HOST:PORT with this node's name and --listen-peers ADDRESS:PORT with an address of this machine",
        all.join("; ")
    )
}

#[cfg(test)]
#[path = "peer_address_test.rs"]
mod tests;
