//! `corelog security`: manages the cluster's certificate authority, and TLS between nodes.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::TimestampMs;
use corelog_cli::{
    EXIT_PARTIAL, EXIT_UNREACHABLE, Failure, Format, Owner, print, print_json, run_command, table,
};
use corelog_node::{
    Authorities, Enabled, NodeReport, Operator, PeerName, Rotation, Stage, authority, init,
};
use corelog_tls::authority::{ADMIN, Directory, KeyRing};
use corelog_tls::date;
use serde_json::{Value, json};

use crate::join_tokens::Tokens;
use crate::migration::Migrate;

/// Secure a cluster: its certificate authority, join tokens, and TLS between nodes. Run these on a node's machine, as
/// the user of the node or as root.
#[derive(Args)]
pub(crate) struct Security/*>SecurityArgs*/ {
    /// The node's security directory. Default: /etc/corelog; or corelog-data/security, if that has an authority.
    #[arg(long, global = true, value_name = "DIR", env = Directory::VARIABLE, alias = "security-dir")]
    dir: Option<OsString>,
    #[command(subcommand)]
    command: Command,
}

/// The subcommands of `corelog security`.
#[derive(Subcommand)]
enum Command/*>SecurityCommand*/ {
    /// Create the cluster's authority, this node's certificate, and the first administrator. Run it
    /// on one machine only. Never overwrites.
    Init,
    /// Print a token with which machines can join: `corelog serve --token`. Keep it as secret as
    /// the authority's key.
    Token(Tokens),
    /// Replace the authority while the cluster runs: add, reissue, drop. Repeat a step after an interruption.
    Authority {
        #[command(subcommand)]
        step: Step,
        #[command(flatten)]
        node: Node,
        /// Change only the directory's files, for nodes that get authority.key from a Secret.
        #[arg(long, global = true, conflicts_with = "node")]
        offline: bool,
    },
    /// Show each node's stage of TLS, and when the certificates expire.
    Status {
        #[command(flatten)]
        node: Node,
        /// How results are printed.
        #[arg(long, value_enum, default_value = "text")]
        format: Format,
    },
    /// Turn on TLS between the nodes of a running cluster, once each has its certificate. Repeat it after an
    /// interruption.
    Enable(Node),
    /// Move the node's files out of the settings directory, and give that directory to root. The
    /// service runs this before each start. It does nothing until the upgrade is finalized.
    Migrate(Migrate),
}

/// The subcommands of `corelog security authority`.
#[derive(Subcommand)]
enum Step/*>AuthorityCommand*/ {
    /// Create a new authority, which all nodes trust beside the old one. Then give authority.pem to
    /// all clients.
    Add,
    /// Give all nodes certificates from the new authority. Earlier join tokens stop working.
    Reissue,
    /// Stop trusting the old authority.
    Drop,
}

/// The `--node` flag, which selects the node that a command connects to.
#[derive(Args)]
pub(crate) struct Node/*>TargetNodeArgs*/ {
    /// A node's peer address. Default: the address of this machine's node.
    #[arg(long, global = true, value_name = "HOST:PORT")]
    node: Option<PeerName>,
}

impl Security {
    /// Finds the security directory, and runs the subcommand as the owner of that directory.
    pub(crate) fn run(self) -> ExitCode {
        let is_init = matches!(self.command, Command::Init);
        let named = self.dir.clone().filter(|dir| !dir.is_empty());
        let dir = named
            .map(Directory::at)
            .or_else(|| Directory::of_this_machine().filter(|_| !is_init));
        let dir = dir.unwrap_or_else(|| Directory::at(Directory::DEFAULT));
        let owner = match self.command {
            // The migration needs root, and switches to the owner itself.
            Command::Migrate(_) => Owner::default(),
            _ => Owner::of_directory(&dir),
        };
        owner
            .act(|| Ok(self.run_in(dir)))
            .unwrap_or_else(|failure| failure.tell())
    }

    /// Runs the subcommand on the security directory `dir`.
    fn run_in(self, dir: Directory) -> ExitCode {
        run_command(async {
            if dir.path().as_os_str() == Directory::OFF {
                return Err(Failure::usage(
                    "the security directory is off: name one with --dir DIR",
                ));
            }
            let authority = || authority(&dir).map_err(Failure::usage);
            match self.command {
                Command::Init => run_init(&dir),
                Command::Migrate(migrate) => migrate.run(&dir),
                Command::Token(tokens) => tokens.run(&dir, &authority()?).await,
                Command::Authority {
                    step,
                    node,
                    offline,
                } => rotate(&dir, &authority()?, step, (!offline).then_some(&node)).await,
                Command::Status { node, format } => {
                    status(&dir, &authority()?, &node, format).await
                }
                Command::Enable(node) => enable(&dir, &authority()?, &node).await,
            }
        })
    }
}

impl Node {
    /// Returns a client for the selected node. `None` if `--node` is absent and no node has
    /// listened for peers with this directory.
    pub(crate) fn operator/*>client*/(
        &self,
        dir: &Directory,
        authority: &KeyRing,
    ) -> Result<Option<Operator>, Failure> {
        let name = self.node.as_ref().map(ToString::to_string);
        let name = name.or_else(|| dir.address().peers);
        let client = name.map(|name| Operator::new(authority, name));
        client.transpose().map_err(Failure::refused)
    }

    /// Returns a client for the selected node, or a usage error if no node is known.
    pub(crate) fn needed/*>require_client*/(&self, dir: &Directory, authority: &KeyRing) -> Result<Operator, Failure> {
        self.operator(dir, authority)?.ok_or_else(|| {
            Failure::usage(format!(
                "no node has listened for peers with {} yet: restart this machine's node with that directory, or name \
                 another one with --node HOST:9292",
                dir.path().display()
            ))
        })
    }
}

/// Runs one step of replacing the authority, and prints what to do next. If `node` is `None`, only
/// the directory changes.
async fn rotate/*>rotate_authority*/(
    dir: &Directory,
    keys: &KeyRing,
    step: Step,
    node: Option<&Node>,
) -> Result<(), Failure> {
    let (rotation, message) = match step {
        Step::Add => (
            Rotation::Add,
            "Both authorities are trusted. Give authority.pem to all clients, then run `corelog security authority reissue`.",
        ),
        Step::Reissue => (
            Rotation::Reissue,
            "The new authority signs. Once all clients work, run `corelog security authority drop`.",
        ),
        Step::Drop => (
            Rotation::Drop,
            "Only one authority is trusted. Give authority.pem to all clients that still trust an earlier one.",
        ),
    };
    let (rotated, prefix) = match node {
        Some(node) => (
            rotation.in_cluster(&node.needed(dir, keys)?, keys).await,
            "",
        ),
        None => (
            rotation.in_directory(dir),
            "First restart each node with this authority.key. After that:\n",
        ),
    };
    rotated.map_err(Failure::refused)?;
    print(&format!("{prefix}{message}\n"))
}

/// Formats the status line of the added or outgoing authority. Empty unless the authority is being
/// replaced.
fn rotation_text(authorities: Authorities) -> String {
    match (authorities.next, authorities.previous) {
        (Some(next), _) => format!("added        {next}\n"),
        (_, Some(previous)) => format!("to drop      {previous}\n"),
        (None, None) => String::new(),
    }
}

/// Runs `corelog security init`, and prints the created files and the next steps.
fn run_init(dir: &Directory) -> Result<(), Failure> {
    init(dir).map_err(Failure::refused)?;
    let path = std::path::absolute(dir.path()).unwrap_or_else(|_| dir.path().to_owned());
    let shown = path.display();
    let export = if path.as_os_str() == Directory::DEFAULT {
        String::new()
    } else {
        format!(
            "  export {}='{shown}'\n      so that the node and all commands find this directory\n",
            Directory::VARIABLE
        )
    };
    let files = Directory::at(&path).files();
    let shown = files.display();
    print(&format!(
        "Created in {shown}:\n  \
           authority.pem      the authority's certificate: give it to clients\n  \
           authority.key      its key: every node gets it, and nobody else may\n  \
           node.pem           this node's key and certificate: the node renews them\n  \
           admin.password     the password of the first administrator, {ADMIN}\n  \
           client.properties  logs in as {ADMIN}, for corelog's commands and Kafka's tools\n\
         Next:\n{export}  \
           corelog serve --join THIS_HOST:9292\n      \
               starts this node; without --join it serves this machine only\n  \
           corelog security token\n      \
               prints a line for other machines: corelog serve --join THIS_HOST:9292 --token LINE\n\
         If the node runs as a service: put `join` into its settings, and `systemctl restart corelog`.\n\
         If it runs as a user who doesn't own this directory: chown -R USER '{shown}'\n\
         If the cluster runs already: restart this node, then each other one with --token, and run\n\
         `corelog security enable`.\n"
    ))
}

/// Prints the authority, the local certificate and each node's TLS stage. Fails afterwards if a
/// node has not responded.
async fn status/*>print_status*/(
    dir: &Directory,
    authority: &KeyRing,
    node: &Node,
    format: Format,
) -> Result<(), Failure> {
    let surveyed = match node.operator(dir, authority)? {
        Some(client) => client.survey().await,
        None => Ok(Vec::new()),
    };
    let reports = surveyed.as_deref().unwrap_or_default();
    let anchor = authority.signer().anchor();
    let local_expiry = dir.node_key().map(|key| key.certificate().not_after);
    if format == Format::Json {
        print_json(&json!({
            "dir": dir.path().to_string_lossy(),
            "authority": {"fingerprint": anchor.fingerprint().to_string(), "expires_ms": anchor.not_after().0},
            "certificate_expires_ms": local_expiry.map(|expiry| expiry.0),
            "nodes": reports.iter().map(report_json).collect::<Vec<_>>(),
        }))?;
    } else {
        print(&format!(
            "directory    {}\nauthority    expires {}\nfingerprint  {}\n{}certificate  {}\n\n{}",
            dir.path().display(),
            date(anchor.not_after()),
            anchor.fingerprint(),
            rotation_text(Authorities::of(authority)),
            local_expiry.map_or("none yet".to_owned(), |expiry| format!("expires {}", date(expiry))),
            surveyed.as_deref().map(nodes_text).unwrap_or_default(),
        ))?;
    }
    let node_errors = reports.iter().filter_map(|report| {
        let error = report.status.as_ref().err()?;
        Some(format!("node {} at {}: {error}", report.node, report.name))
    });
    let node_errors: Vec<String> = node_errors.collect();
    match surveyed {
        Err(error) => Err(Failure {
            code: EXIT_UNREACHABLE,
            ..Failure::refused(error)
        }),
        Ok(_) if node_errors.is_empty() => Ok(()),
        Ok(_) => Err(Failure {
            code: EXIT_PARTIAL,
            ..Failure::refused(node_errors.join("\ncorelog: "))
        }),
    }
}

/// Formats one node's security status as JSON.
fn report_json(report: &NodeReport) -> Value {
    let status = report.status.as_ref().ok();
    json!({
        "node": report.node,
        "address": report.name,
        "stage": status.map(|status| status.stage.name()),
        "plain_connections": status.map(|status| status.plain_links),
        "certificate_expires_ms": status.map(|status| status.certificate_expires_ms),
        "authorities": status.map(|status| &status.authorities),
        "error": report.status.as_ref().err().map(ToString::to_string),
    })
}

/// Formats each node's TLS stage and certificate expiry, with a hint if TLS is not required yet.
fn nodes_text/*>nodes_table*/(reports: &[NodeReport]) -> String {
    if reports.is_empty() {
        return "No node has listened for peers with this directory yet.\n".to_owned();
    }
    let row = |report: &NodeReport| {
        let (stage, expires) = match &report.status {
            Ok(status) => (
                status.stage.name(),
                date(TimestampMs(status.certificate_expires_ms)),
            ),
            Err(_) => ("-", "-".to_owned()),
        };
        vec![
            report.node.to_string(),
            report.name.clone(),
            stage.to_owned(),
            expires,
        ]
    };
    let rows: Vec<_> = reports.iter().map(row).collect();
    let mut statuses = reports.iter().flat_map(|report| &report.status);
    let hint = if statuses.any(|status| status.stage < Stage::Require) {
        "Nodes don't require TLS of each other yet: run `corelog security enable`.\n"
    } else {
        ""
    };
    table(&["NODE", "ADDRESS", "STAGE", "CERTIFICATE-EXPIRES"], &rows) + hint
}

/// Turns on TLS between the nodes, and prints each completed step.
async fn enable/*>enable_peer_tls*/(dir: &Directory, authority: &KeyRing, node: &Node) -> Result<(), Failure> {
    let client = node.needed(dir, authority)?;
    let on_progress = |step| {
        let line = match step {
            Enabled::AnonymousAllowed => {
                "ACLs allow User:ANONYMOUS everything, so clients without a login go on. Delete them once all \
                 clients log in.\n"
            }
            Enabled::AclsKept => {
                "The cluster enforces ACLs already, so they are left as they are.\n"
            }
            Enabled::Stage(Stage::Off | Stage::Accept) => "All nodes accept TLS of each other.\n",
            Enabled::Stage(Stage::Dial) => "All nodes dial each other with TLS.\n",
            Enabled::Stage(Stage::Require) => {
                "All nodes require TLS of each other. Listeners for clients are unchanged: see docs/security.md for \
                 the next steps.\n"
            }
        };
        // The rollout continues even if stdout is closed.
        drop(print(line));
    };
    client.enable(on_progress).await.map_err(Failure::refused)
}
