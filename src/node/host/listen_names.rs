//! Waits until the host names on which a node is to listen lead to its machine. At boot the name server may be late, and a
//! pod's name may lead nowhere or to its old address.
//!
//! The settings need these addresses, so neither the log nor HTTP is open yet. Standard error and systemd are told.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use corelog_admin::http::Board;
use corelog_rt::Runtime;
use futures_lite::future::or;
use tokio::runtime::{Builder, LocalOptions};

use crate::config::peer_name::in_order;
use crate::error::{Context, Error};
use crate::host::signals::Signals;
use crate::host::systemd::Systemd;

const LOOK_EVERY: Duration = Duration::from_millis(500);
const SAY_EVERY: Duration = Duration::from_secs(5);

/// When the names have led to this machine.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Names {
    AtOnce,
    /// Settings that were read before may have other addresses.
    Late,
}

/// Blocks until each of these names has an address of this machine.
///
/// # Errors
/// A signal has ended the wait.
pub fn wait_for_names(hosts: &[String]) -> Result<Names, Error> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default());
    let runtime = runtime.context("start the housekeeping thread")?;
    let waited = runtime.block_on(async {
        let rt = &Runtime::housekeeping();
        if missing(rt, hosts).await.is_none() {
            return Ok(Names::AtOnce);
        }
        let mut signals = Signals::new()?;
        let stopped = async {
            signals.next().await;
            Err("stopped while starting".into())
        };
        or(stopped, async { Ok(wait(rt, hosts).await) }).await
    });
    // A look-up may hang.
    runtime.shutdown_background();
    waited
}

async fn wait(rt: &Runtime, hosts: &[String]) -> Names {
    let board = Arc::new(Board::new());
    let mut due = rt.now();
    let _systemd = Systemd::start(Arc::clone(&board));
    while let Some(why) = missing(rt, hosts).await {
        if rt.now() >= due {
            // Nobody may listen, and the node waits all the same.
            let _ = writeln!(io::stderr(), "corelog: {why}");
            due = rt.now() + SAY_EVERY;
        }
        board.set_unready(Some(why));
        rt.sleep(LOOK_EVERY).await;
    }
    Names::Late
}

async fn missing(rt: &Runtime, hosts: &[String]) -> Option<String> {
    for host in hosts {
        let why = match in_order(rt.resolve(host).await) {
            Ok(found) if found.iter().any(|at| rt.has_address(*at)) => continue,
            Ok(found) => format!(
                "it is {}, which is not an address of this machine",
                found[0]
            ),
            Err(why) => why,
        };
        return Some(format!(
            "waits for the name {host}, on which it is to listen ({why}). If that stays so, correct the name, or give an \
             address"
        ));
    }
    None
}
