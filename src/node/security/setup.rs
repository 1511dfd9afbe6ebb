//! `corelog security init`, and the authority for the other commands. No node needs to run.

use std::path::Path;
use std::time::Duration;

use corelog_peers::{MutualTls, Stage};
use corelog_tls::authority::{Authority, Directory, Holder, Order};
use corelog_tls::{Identity, now};

use crate::config::Settings;
use crate::security::keeper::order;
use crate::security::owner::as_owner_of;

const TOOL_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Makes an authority, a certificate for this machine, and the first administrator's password. The files belong to
/// the directory's owner, also if root makes them.
///
/// # Errors
/// The directory has an authority already, or what could not be written.
pub fn init(dir: &Directory) -> Result<Authority, String> {
    as_owner_of(dir.path(), || create(dir))
}

fn create(dir: &Directory) -> Result<Authority, String> {
    let is_new = || match dir.has_authority() {
        true => Err(format!(
            "{} has an authority already, and nothing was changed. `corelog security status` shows it. For another \
             cluster, name an empty --dir DIR",
            dir.path().display()
        )),
        false => Ok(()),
    };
    // Before the lock, which a running node holds; and after it, because another `init` may have been faster.
    is_new()?;
    let _lock = dir.lock()?;
    is_new()?;
    dir.create_admin()?;
    let authority = Authority::generate(now())?;
    dir.store_authority(&authority)?;
    let order = order(&Settings::default(), Holder::Blank, None);
    dir.store_node_key(&authority.issue(&order, now())?)?;
    Ok(authority)
}

/// # Errors
/// The directory lacks the authority's key, or it can't be read.
pub fn authority(dir: &Directory) -> Result<Authority, String> {
    dir.authority()?.ok_or_else(|| {
        format!(
            "{} lacks the authority's key: run this on a node of the cluster, and name its security directory with \
             --dir DIR. `corelog security init` makes a new one",
            dir.path().display()
        )
    })
}

/// By which a command talks to nodes. The key is never written down.
pub(super) fn identity_of_a_tool(authority: &Authority) -> Result<Identity, String> {
    let order = Order {
        holder: Holder::Blank,
        hosts: Vec::new(),
        lifetime: TOOL_LIFETIME,
    };
    Ok(authority.issue(&order, now())?.identity)
}

/// For a command that asks other nodes as the stopped node of `data` would. None if that needs no TLS, or if the
/// authority isn't found.
///
/// # Errors
/// The authority can't be read.
pub(crate) fn tls_of_a_tool(data: &Path, stage: Stage) -> Result<Option<MutualTls>, String> {
    let dir = Directory::of_variable_or(data).filter(|_| stage >= Stage::Dial);
    let Some(authority) = dir.map(|dir| dir.authority()).transpose()?.flatten() else {
        return Ok(None);
    };
    let identity = identity_of_a_tool(&authority)?;
    Ok(Some(MutualTls::new(authority.anchor(), &identity, stage)))
}
