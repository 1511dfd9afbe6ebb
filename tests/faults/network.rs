//! A network for each node of a cluster, on one bridge, and cuts between them.
//!
//! Everything lies in network namespaces that belong to this process, so no other program sees it,
//! and it goes away with the last process in it. Clients are at the bridge and reach every node.

use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::host::succeed;

/// Says to a process that its network and its mounts are its own.
const ENTERED: &str = "FAULTS_NETWORK";

/// Starts this program anew, with the same arguments, where it may make networks. Returns if it is
/// there already, or if that is not possible here.
pub fn enter() {
    let own = ["--net", "--mount"];
    let probe = Command::new("unshare").args(own).arg("true").output();
    if std::env::var_os(ENTERED).is_some() || !probe.is_ok_and(|p| p.status.success()) {
        return;
    }
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    let mut command = Command::new("unshare");
    command.args(own).arg(program).args(arguments);
    // It returns only if it fails, and then `Network::make` says that something is missing.
    let _ = command.env(ENTERED, "1").exec();
}

/// Networks of nodes 1 and up.
pub(crate) struct Network {
    nodes: u8,
}

/// What one node sends to another one is dropped there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cut {
    pub(crate) from: u8,
    pub(crate) to: u8,
}

impl Network {
    /// # Errors
    /// In words why that is not possible here: no root, no namespaces, no `ip` or `nft`.
    pub(crate) fn make(nodes: u8) -> Result<Self, String> {
        if std::env::var_os(ENTERED).is_none() {
            return Err("it needs root, and a network of its own".to_owned());
        }
        run("mkdir -p /run/netns")?;
        // Names of namespaces are files, which others would see otherwise.
        run("mount -t tmpfs none /run/netns")?;
        run("ip link set lo up")?;
        run("ip link add bridge type bridge")?;
        run("ip address add 10.77.0.254/24 dev bridge")?;
        run("ip link set bridge up")?;
        for node in 1..=nodes {
            let name = Self::name(node);
            run(&format!("ip netns add {name}"))?;
            run(&format!(
                "ip link add {name} type veth peer name eth0 netns {name}"
            ))?;
            run(&format!("ip link set {name} master bridge up"))?;
            let host = Self::host(node);
            run(&format!("ip -n {name} address add {host}/24 dev eth0"))?;
            run(&format!("ip -n {name} link set eth0 up"))?;
            run(&format!("ip -n {name} link set lo up"))?;
            let nft = format!("ip netns exec {name} nft");
            run(&format!("{nft} add table ip cut"))?;
            run(&format!("{nft} add set ip cut from {{ type ipv4_addr ; }}"))?;
            run(&format!(
                "{nft} add chain ip cut input {{ type filter hook input priority 0 ; }}"
            ))?;
            run(&format!(
                "{nft} add rule ip cut input ip saddr @from counter drop"
            ))?;
        }
        Ok(Self { nodes })
    }

    /// Of a node's namespace.
    pub(crate) fn name(node: u8) -> String {
        format!("node-{node}")
    }

    pub(crate) fn host(node: u8) -> String {
        format!("10.77.0.{node}")
    }

    /// # Errors
    /// If `nft` refuses.
    pub(crate) fn cut(&self, cuts: &[Cut]) -> Result<(), String> {
        cuts.iter().try_for_each(|cut| {
            let name = Self::name(cut.to);
            let host = Self::host(cut.from);
            run(&format!(
                "ip netns exec {name} nft add element ip cut from {{ {host} }}"
            ))
            .map(drop)
        })
    }

    /// How many packets the cuts have dropped.
    ///
    /// # Errors
    /// If `nft` refuses.
    pub(crate) fn dropped(&self) -> Result<u64, String> {
        (1..=self.nodes).try_fold(0, |all, node| {
            let name = Self::name(node);
            let listed = run(&format!("ip netns exec {name} nft list chain ip cut input"))?;
            let mut words = listed.split_whitespace();
            let count = words.by_ref().skip_while(|word| *word != "packets").nth(1);
            let count = count.and_then(|count| count.parse::<u64>().ok());
            Ok(all + count.ok_or_else(|| format!("nft counts no packets: {listed}"))?)
        })
    }

    /// Everybody hears everybody again.
    ///
    /// # Errors
    /// If `nft` refuses.
    pub(crate) fn heal(&self) -> Result<(), String> {
        (1..=self.nodes).try_for_each(|node| {
            let name = Self::name(node);
            run(&format!("ip netns exec {name} nft flush set ip cut from")).map(drop)
        })
    }
}

/// Runs a command whose arguments have no spaces. Gives what it prints.
fn run(line: &str) -> Result<String, String> {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    let output = succeed(command.args(words))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
