//! `corelog ready`: requests a node's `/ready`, for health checks and scripts that have no `curl`.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use corelog_cli::{CommandError, get_from_node, print, run_command};
use corelog_config::NodeSettings;
use corelog_rt::Runtime;

/// The time limit of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between two requests of `--wait`.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The most bytes of a response that are read. A node sends one sentence.
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Check that the node on this machine serves clients, as its /ready reports. Needs no login. Exits
/// with 0 if so, and otherwise with 1, as a container's health check must.
#[derive(Args)]
pub(crate) struct ReadyArgs {
    /// The address of the node's HTTP listener. Default: 127.0.0.1:9644.
    #[arg(long, value_name = "ADDR", env = "CORELOG_HTTP__LISTEN")]
    http: Option<String>,
    /// Wait up to this many seconds until the node is ready.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u64,
}

impl ReadyArgs {
    /// Prints `ready`, or the reason why the node is not.
    pub(crate) fn run(&self) -> ExitCode {
        run_command(self.wait_until_ready())
    }

    /// Repeats the request until the node is ready, or `--wait` has passed.
    async fn wait_until_ready(&self) -> Result<(), CommandError> {
        let mut settings = NodeSettings::default();
        if let Some(address) = self.http.as_ref().filter(|address| !address.is_empty()) {
            settings.set("http.listen", address).map_err(CommandError::usage)?;
        }

        let started_at = Instant::now();
        while let Err(reason) = check_ready(settings.http_listen).await {
            if started_at.elapsed().as_secs() >= self.wait {
                return Err(CommandError::refused(reason));
            }
            Runtime::housekeeping().sleep(RETRY_INTERVAL).await;
        }

        print("ready\n")
    }
}

/// Requests `/ready` once, and fails with the reason if the node is not ready. A listener with TLS
/// serves `/ready` in plaintext too, and Linux connects to loopback for the wildcard address.
async fn check_ready(address: SocketAddr) -> Result<(), String> {
    let no_node = |reason: &str| {
        format!(
            "no node responds at {address} ({reason}): start it, or give its http.listen with --http"
        )
    };

    match get_from_node(&address.to_string(), "/ready", RESPONSE_BYTES_MAX, REQUEST_TIMEOUT).await {
        Ok((200, _)) => Ok(()),
        Ok((503, body)) => Err(format!("the node is not ready: {}", body.trim())),
        Ok(_) => Err(no_node("that port has no /ready")),
        Err(reason) => Err(no_node(&reason)),
    }
}
