//! The banner that a node prints once it is ready.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::Duration;

use corelog_config::{
    HTTP_LISTENER_NAME, HostPort, ListenerKind, NATIVE_LISTENER_NAME, NodeSettings,
    REGISTRY_LISTENER_NAME, auto_creates_topics_by_default,
};
use corelog_host::peer_address::PeerAddress;
use corelog_tls::Protocol;
use corelog_tls::authority::SecurityDir;

use crate::cores::plan::NodePlan;

/// Prints the `is ready` line, the node's addresses and a first command to try. The broker serves
/// even if stdout is closed and this fails.
pub(crate) fn print_banner(
    settings: &NodeSettings,
    plan: &NodePlan,
    peer_address: Option<&PeerAddress>,
    startup_time: Duration,
) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let node = plan.node.id;
    let cluster = plan.cluster;
    let cores = plan.node.cores;

    writeln!(
        out,
        "corelog {} is ready after {} ms",
        env!("CARGO_PKG_VERSION"),
        startup_time.as_millis()
    )?;
    writeln!(
        out,
        "  node        {node} of cluster {cluster}, {cores} {}, {} runtime",
        if cores == 1 { "core" } else { "cores" },
        settings.runtime()
    )?;
    writeln!(out, "  data        {}", settings.data_dir.display())?;

    print_listeners(&mut out, settings, plan)?;
    if let Some(PeerAddress { name, listen }) = peer_address {
        let ports = format_core_ports(*listen, cores);
        writeln!(out, "  peers       {ports} (advertised as {name})")?;
    }
    if let Some(security) = security_summary(settings) {
        writeln!(out, "  security    {security}")?;
    }

    writeln!(
        out,
        "  http        {} (/live /ready /metrics){}",
        settings.http_listen,
        protocol_suffix(settings, ListenerKind::Http, HTTP_LISTENER_NAME)
    )?;
    writeln!(out, "  status page {}", status_page_url(settings, plan))?;
    if let Some(address) = settings.metrics_listen {
        writeln!(out, "  metrics     {address} (/metrics, no login)")?;
    }
    if let Some(address) = settings.registry_listen {
        let protocol = protocol_suffix(settings, ListenerKind::Http, REGISTRY_LISTENER_NAME);
        writeln!(out, "  registry    {address}{protocol}")?;
    }

    print_loopback_notes(&mut out, settings, plan)?;
    writeln!(out, "  durability  {}", durability_summary(settings))?;

    if let Some(first) = plan.kafka_listeners.first() {
        let advertised = HostPort::new(first.advertised_host.clone(), first.advertised_port);
        writeln!(out, "Try: {}", example_command(settings, &advertised))?;
    }

    out.flush()
}

/// Prints one line per Kafka listener, and one for the native listener.
fn print_listeners(
    out: &mut impl Write,
    settings: &NodeSettings,
    plan: &NodePlan,
) -> io::Result<()> {
    let cores = plan.node.cores;
    for listener in &plan.kafka_listeners {
        let name = match plan.kafka_listeners.len() {
            1 => String::new(),
            _ => format!("{}: ", listener.name),
        };
        writeln!(
            out,
            "  kafka       {name}{} (advertised as {}:{}){}",
            listener.bind_address,
            listener.advertised_host,
            listener.advertised_port,
            protocol_suffix(settings, ListenerKind::Kafka, &listener.name)
        )?;
    }

    if let Ok(Some(listen)) = settings.native_listen() {
        let ports = format_core_ports(listen, cores);
        let advertised = settings.native_advertised_host(listen);
        writeln!(
            out,
            "  native      {ports} (advertised as {advertised}){}",
            protocol_suffix(settings, ListenerKind::Native, NATIVE_LISTENER_NAME)
        )?;
    }

    Ok(())
}

/// Formats the ports of a listener that has one per core.
fn format_core_ports(first: SocketAddr, cores: u16) -> String {
    if cores == 1 {
        return first.to_string();
    }
    let last_port = first.port().saturating_add(cores - 1);
    format!("{first} to {last_port}, one port per core")
}

/// Names the listeners that are on loopback although Kafka's clients come from other hosts. A
/// published port of a container doesn't reach them.
fn print_loopback_notes(
    out: &mut impl Write,
    settings: &NodeSettings,
    plan: &NodePlan,
) -> io::Result<()> {
    let mut kafka = plan.kafka_listeners.iter();
    if kafka.all(|listener| listener.bind_address.ip().is_loopback()) {
        return Ok(());
    }

    let native = settings.native_listen().ok().flatten();
    for (address, listener, flag) in [
        (Some(settings.http_listen), "the status page", "--listen-http"),
        (native, "the native listener", "--listen-native"),
        (settings.registry_listen, "the schema registry", "registry.listen"),
    ] {
        if address.is_some_and(|address| address.ip().is_loopback()) {
            writeln!(
                out,
                "  note        only this machine or container reaches {listener}: see {flag}"
            )?;
        }
    }

    Ok(())
}

/// Returns the URL of the status page. No browser opens 0.0.0.0, so the advertised host replaces
/// that address.
fn status_page_url(settings: &NodeSettings, plan: &NodePlan) -> String {
    let address = settings.http_listen;
    let has_tls = settings.protocol_of(ListenerKind::Http, HTTP_LISTENER_NAME).has_tls();
    let scheme = if has_tls { "https" } else { "http" };

    match plan.kafka_listeners.first().filter(|_| address.ip().is_unspecified()) {
        Some(listener) => format!(
            "{scheme}://{}/",
            HostPort::new(listener.advertised_host.clone(), address.port())
        ),
        None => format!("{scheme}://{address}/"),
    }
}

/// Returns a shell command that produces a record from another terminal of this machine.
fn example_command(settings: &NodeSettings, advertised: &HostPort) -> String {
    let dir = settings.security_dir().filter(|_| settings.is_secure());
    let dir = dir.and_then(|dir| std::path::absolute(dir.path()).ok());
    let export = match dir.filter(|dir| dir.as_os_str() != SecurityDir::DEFAULT) {
        Some(dir) => format!("export {}='{}' && ", SecurityDir::ENV_VAR, dir.display()),
        None => String::new(),
    };

    let create = if auto_creates_topics(settings) {
        String::new()
    } else {
        format!("corelog topic create greetings --if-not-exists -b {advertised} && ")
    };

    format!("{export}{create}echo hello | corelog produce greetings -b {advertised}")
}

/// Names the security directory, and whether nodes require TLS of each other. `None` if the node
/// has no certificate.
fn security_summary(settings: &NodeSettings) -> Option<String> {
    let peer_tls = if settings.is_secure() {
        "nodes require TLS of each other"
    } else {
        "nodes don't require TLS of each other yet: `corelog security enable`"
    };
    let dir = settings.security_dir()?;
    Some(format!("{} ({peer_tls})", dir.path().display()))
}

/// Returns the end of a listener's line, such as ", SASL_SSL". Empty for PLAINTEXT.
fn protocol_suffix(settings: &NodeSettings, kind: ListenerKind, name: &str) -> String {
    let mut endpoints = settings.endpoints().into_iter();
    let takes_both = endpoints.any(|endpoint| endpoint.kind == kind && endpoint.accepts_plaintext);
    match settings.protocol_of(kind, name) {
        Protocol::Plaintext => String::new(),
        protocol if takes_both => format!(", {protocol} and PLAINTEXT"),
        protocol => format!(", {protocol}"),
    }
}

/// Returns whether producing to a missing topic creates it.
fn auto_creates_topics(settings: &NodeSettings) -> bool {
    let configured = settings.broker.get("auto.create.topics.enable");
    let is_on = configured.map(|value| value.trim().eq_ignore_ascii_case("true"));
    is_on.unwrap_or_else(|| auto_creates_topics_by_default(settings))
}

/// Describes how durable an acknowledged record is in this data directory.
fn durability_summary(settings: &NodeSettings) -> &'static str {
    if corelog_rt::is_memory_backed(&settings.data_dir).unwrap_or(false) {
        "NONE: the data directory is in memory (tmpfs), and is gone when the host stops"
    } else {
        "disk: flushed before acknowledged (a topic may choose written or memory)"
    }
}
