//! `corelog security`: manages the cluster's certificate authority, and TLS between nodes.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::TimestampMs;
use corelog_cli::{
    CommandError, EXIT_PARTIAL, EXIT_UNREACHABLE, FileOwner, OutputFormat, format_table, print,
    print_json, run_command,
};
use corelog_config::PeerName;
use corelog_enrolment::{
    AuthorityFingerprints, EnableProgress, NodeSecurityReport, RotationStep, SecurityClient,
    init_security_dir, load_authority,
};
use corelog_node::PeerTlsStage;
use corelog_tls::authority::{ADMIN, AuthorityKeyRing, SecurityDir};
use corelog_tls::format_date;
use serde_json::{Value, json};

use crate::join_tokens::TokenArgs;
use crate::migration::MigrateArgs;

/// Secure a cluster: its certificate authority, join tokens, and TLS between nodes. Run these on a
/// node's machine, as the user of the node or as root.
#[derive(Args)]
pub(crate) struct SecurityArgs {
    /// The node's security directory. Default: /etc/corelog; or corelog-data/security, if that has
    /// an authority.
    #[arg(long, global = true, value_name = "DIR", env = SecurityDir::ENV_VAR, alias = "security-dir")]
    dir: Option<OsString>,
    #[command(subcommand)]
    command: SecurityCommand,
}

/// The subcommands of `corelog security`.
#[derive(Subcommand)]
enum SecurityCommand {
    /// Create the cluster's authority, this node's certificate, and the first administrator. Run it
    /// on one machine only. Never overwrites.
    Init {
        /// Do not fail if the directory has an authority and its key. Nothing is changed then.
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Print a token with which machines can join: `corelog serve --token`. Keep it as secret as
    /// the authority's key.
    Token(TokenArgs),
    /// Replace the authority while the cluster runs: add, reissue, drop. Repeat a step after an
    /// interruption.
    Authority {
        #[command(subcommand)]
        step: AuthorityCommand,
        #[command(flatten)]
        node: TargetNodeArgs,
        /// Change only the directory's files, for nodes that get authority.key from a Secret.
        #[arg(long, global = true, conflicts_with = "node")]
        offline: bool,
    },
    /// Show each node's stage of TLS, and when the certificates expire.
    Status {
        #[command(flatten)]
        node: TargetNodeArgs,
        /// How results are printed.
        #[arg(long, value_enum, default_value = "text")]
        format: OutputFormat,
    },
    /// Turn on TLS between the nodes of a running cluster, once each has its certificate. Repeat it
    /// after an interruption.
    Enable(TargetNodeArgs),
    /// Move the node's files out of the settings directory, and give that directory to root. The
    /// service runs this before each start. It does nothing until the upgrade is finalized.
    Migrate(MigrateArgs),
}

/// The subcommands of `corelog security authority`.
#[derive(Subcommand)]
enum AuthorityCommand {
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
pub(crate) struct TargetNodeArgs {
    /// A node's peer address. Default: the address of this machine's node.
    #[arg(long, global = true, value_name = "HOST:PORT")]
    node: Option<PeerName>,
}

impl SecurityArgs {
    /// Finds the security directory, and runs the subcommand as the owner of that directory.
    pub(crate) fn run(self) -> ExitCode {
        let is_init = matches!(self.command, SecurityCommand::Init { .. });
        let named = self.dir.clone().filter(|dir| !dir.is_empty());
        let dir = named
            .map(SecurityDir::new)
            .or_else(|| SecurityDir::from_env_or_default().filter(|_| !is_init));
        let dir = dir.unwrap_or_else(|| SecurityDir::new(SecurityDir::DEFAULT));

        let owner = match self.command {
            // The migration needs root, and switches to the owner itself.
            SecurityCommand::Migrate(_) => FileOwner::default(),
            _ => FileOwner::for_directory(&dir),
        };

        owner.run_as(|| Ok(self.run_in(dir))).unwrap_or_else(|failure| failure.report())
    }

    /// Runs the subcommand on the security directory `dir`.
    fn run_in(self, dir: SecurityDir) -> ExitCode {
        run_command(async {
            if dir.path().as_os_str() == SecurityDir::OFF {
                return Err(CommandError::usage(
                    "the security directory is off: name one with --dir DIR",
                ));
            }

            let authority = || load_authority(&dir).map_err(CommandError::usage);
            match self.command {
                // A directory with only the certificate, as of a removed node, is still refused.
                SecurityCommand::Init { if_not_exists: true } if authority().is_ok() => {
                    print(&format!("{} has an authority already\n", dir.path().display()))
                }
                SecurityCommand::Init { .. } => run_init(&dir),
                SecurityCommand::Migrate(migrate) => migrate.run(&dir),
                SecurityCommand::Token(tokens) => tokens.run(&dir, &authority()?).await,
                SecurityCommand::Authority { step, node, offline } => {
                    rotate_authority(&dir, &authority()?, step, (!offline).then_some(&node)).await
                }
                SecurityCommand::Status { node, format } => {
                    print_status(&dir, &authority()?, &node, format).await
                }
                SecurityCommand::Enable(node) => enable_peer_tls(&dir, &authority()?, &node).await,
            }
        })
    }
}

impl TargetNodeArgs {
    /// Returns a client for the selected node. `None` if `--node` is absent and no node has
    /// listened for peers with this directory.
    pub(crate) fn client(
        &self,
        dir: &SecurityDir,
        authority: &AuthorityKeyRing,
    ) -> Result<Option<SecurityClient>, CommandError> {
        let name = self.node.as_ref().map(ToString::to_string);
        let name = name.or_else(|| dir.load_address().peers);
        let client = name.map(|name| SecurityClient::new(authority, name));
        client.transpose().map_err(CommandError::refused)
    }

    /// Returns a client for the selected node, or a usage error if no node is known.
    pub(crate) fn require_client(
        &self,
        dir: &SecurityDir,
        authority: &AuthorityKeyRing,
    ) -> Result<SecurityClient, CommandError> {
        self.client(dir, authority)?.ok_or_else(|| {
            CommandError::usage(format!(
                "no node has listened for peers with {} yet: restart this machine's node with that directory, or name \
                 another one with --node HOST:9292",
                dir.path().display()
            ))
        })
    }
}

/// Runs one step of replacing the authority, and prints what to do next. If `node` is `None`, only
/// the directory changes.
async fn rotate_authority(
    dir: &SecurityDir,
    keys: &AuthorityKeyRing,
    step: AuthorityCommand,
    node: Option<&TargetNodeArgs>,
) -> Result<(), CommandError> {
    let (rotation, message) = match step {
        AuthorityCommand::Add => (
            RotationStep::Add,
            "Both authorities are trusted. Give authority.pem to all clients, then run `corelog security authority reissue`.",
        ),
        AuthorityCommand::Reissue => (
            RotationStep::Reissue,
            "The new authority signs. Once all clients work, run `corelog security authority drop`.",
        ),
        AuthorityCommand::Drop => (
            RotationStep::Drop,
            "Only one authority is trusted. Give authority.pem to all clients that still trust an earlier one.",
        ),
    };

    let (rotated, prefix) = match node {
        Some(node) => (rotation.apply_to_cluster(&node.require_client(dir, keys)?, keys).await, ""),
        None => (
            rotation.apply_to_directory(dir),
            "First restart each node with this authority.key. After that:\n",
        ),
    };
    rotated.map_err(CommandError::refused)?;

    print(&format!("{prefix}{message}\n"))
}

/// Formats the status line of the added or outgoing authority. Empty unless the authority is being
/// replaced.
fn rotation_text(authorities: AuthorityFingerprints) -> String {
    match (authorities.next, authorities.previous) {
        (Some(next), _) => format!("added        {next}\n"),
        (_, Some(previous)) => format!("to drop      {previous}\n"),
        (None, None) => String::new(),
    }
}

/// Runs `corelog security init`, and prints the created files and the next steps.
fn run_init(dir: &SecurityDir) -> Result<(), CommandError> {
    init_security_dir(dir).map_err(CommandError::refused)?;

    let path = std::path::absolute(dir.path()).unwrap_or_else(|_| dir.path().to_owned());
    let shown = path.display();
    let export = if path.as_os_str() == SecurityDir::DEFAULT {
        String::new()
    } else {
        format!(
            "  export {}='{shown}'\n      so that the node and all commands find this directory\n",
            SecurityDir::ENV_VAR
        )
    };

    let files = SecurityDir::new(&path).files_dir();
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
async fn print_status(
    dir: &SecurityDir,
    authority: &AuthorityKeyRing,
    node: &TargetNodeArgs,
    format: OutputFormat,
) -> Result<(), CommandError> {
    let surveyed = match node.client(dir, authority)? {
        Some(client) => client.member_statuses().await,
        None => Ok(Vec::new()),
    };
    let reports = surveyed.as_deref().unwrap_or_default();
    let anchor = authority.signer().anchor();
    let local_expiry = dir.load_node_key().map(|key| key.certificate().not_after);

    if format == OutputFormat::Json {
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
            format_date(anchor.not_after()),
            anchor.fingerprint(),
            rotation_text(AuthorityFingerprints::from_keys(authority)),
            local_expiry
                .map_or("none yet".to_owned(), |expiry| format!("expires {}", format_date(expiry))),
            surveyed.as_deref().map(nodes_table).unwrap_or_default(),
        ))?;
    }

    let node_errors = reports.iter().filter_map(|report| {
        let error = report.status.as_ref().err()?;
        Some(format!("node {} at {}: {error}", report.node, report.name))
    });
    let node_errors: Vec<String> = node_errors.collect();

    match surveyed {
        Err(error) => Err(CommandError { code: EXIT_UNREACHABLE, ..CommandError::refused(error) }),
        Ok(_) if node_errors.is_empty() => Ok(()),
        Ok(_) => Err(CommandError {
            code: EXIT_PARTIAL,
            ..CommandError::refused(node_errors.join("\ncorelog: "))
        }),
    }
}

/// Formats one node's security status as JSON.
fn report_json(report: &NodeSecurityReport) -> Value {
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
fn nodes_table(reports: &[NodeSecurityReport]) -> String {
    if reports.is_empty() {
        return "No node has listened for peers with this directory yet.\n".to_owned();
    }

    let row = |report: &NodeSecurityReport| {
        let (stage, expires) = match &report.status {
            Ok(status) => {
                (status.stage.name(), format_date(TimestampMs(status.certificate_expires_ms)))
            }
            Err(_) => ("-", "-".to_owned()),
        };
        vec![report.node.to_string(), report.name.clone(), stage.to_owned(), expires]
    };
    let rows: Vec<_> = reports.iter().map(row).collect();

    let mut statuses = reports.iter().flat_map(|report| &report.status);
    let hint = if statuses.any(|status| status.stage < PeerTlsStage::Require) {
        "Nodes don't require TLS of each other yet: run `corelog security enable`.\n"
    } else {
        ""
    };

    format_table(&["NODE", "ADDRESS", "STAGE", "CERTIFICATE-EXPIRES"], &rows) + hint
}

/// Turns on TLS between the nodes, and prints each completed step.
async fn enable_peer_tls(
    dir: &SecurityDir,
    authority: &AuthorityKeyRing,
    node: &TargetNodeArgs,
) -> Result<(), CommandError> {
    let client = node.require_client(dir, authority)?;
    let on_progress = |step| {
        let line = match step {
            EnableProgress::AnonymousAllowed => {
                "ACLs allow User:ANONYMOUS everything, so clients without a login keep working. Delete them once all \
                 clients log in.\n"
            }
            EnableProgress::AclsKept => {
                "The cluster enforces ACLs already, so they are left as they are.\n"
            }
            EnableProgress::Stage(PeerTlsStage::Off | PeerTlsStage::Accept) => {
                "All nodes accept TLS of each other.\n"
            }
            EnableProgress::Stage(PeerTlsStage::Dial) => "All nodes dial each other with TLS.\n",
            EnableProgress::Stage(PeerTlsStage::Require) => {
                "All nodes require TLS of each other. Listeners for clients are unchanged: see docs/security.md for \
                 the next steps.\n"
            }
        };

        // The rollout continues even if stdout is closed.
        drop(print(line));
    };

    client.enable_tls(on_progress).await.map_err(CommandError::refused)
}
