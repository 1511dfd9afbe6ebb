//! `corelog security init`, and the authority for the other commands. No node needs to run.

use std::path::Path;
use std::time::Duration;

use corelog_peers::{MutualTls, Stage};
use corelog_tls::authority::{Authority, Directory, Holder, KeyRing, Order};
use corelog_tls::{Identity, now};

use crate::config::Settings;
use crate::data_dir::member::Member;
use crate::error::Error;
use crate::security::keeper::order;

const TOOL_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Makes an authority, a certificate for this machine, and the first administrator's password.
///
/// # Errors
/// The directory has an authority already, or what could not be written.
pub fn init(dir: &Directory) -> Result<(), Error> {
    let is_new = || {
        if dir.has_authority() {
            Err(Error::new(format!(
                "{} has an authority already, and nothing was changed. `corelog security status` shows it. For another \
             cluster, name an empty --dir DIR",
                dir.path().display()
            )))
        } else {
            Ok(())
        }
    };
    // Before the lock, which a running node holds; and after it, because another `init` may have been faster.
    is_new()?;
    let _lock = dir.lock()?;
    is_new()?;
    dir.create_admin()?;
    let keys = KeyRing::from(Authority::generate(now())?);
    dir.store_authority(&keys)?;
    let order = order(&Settings::default(), Holder::Blank, None);
    Ok(dir.store_node_key(&keys.signer().issue(&order, now())?)?)
}

/// # Errors
/// The directory lacks the authority's key, or it can't be read.
pub fn authority(dir: &Directory) -> Result<KeyRing, Error> {
    dir.authority()?.ok_or_else(|| {
        Error::new(format!(
            "{} lacks the authority's key: run this on a node of the cluster. {} Or give it with --dir DIR. \
             Don't run `corelog security init` if any node has an authority already: it would make a second one",
            dir.path().display(),
            Directory::AFTER_JOIN
        ))
    })
}

/// The feature level that the node of these settings has noted; 0 before its first start. No version that lacks the level
/// starts there any more. `folder` is the node's working directory.
///
/// # Errors
/// Its data directory can't be read.
pub fn stored_level(settings: &Settings, folder: &Path) -> Result<u16, Error> {
    let data = folder.join(&settings.data);
    let member = Member::peek(&data)
        .map_err(|error| Error::in_file(format!("member.json in {}", data.display()), error))?;
    Ok(member.map_or(0, |member| member.level))
}

/// By which a command talks to nodes. The key is never written down.
pub(super) fn identity_of_a_tool(authority: &Authority) -> Result<Identity, Error> {
    let order = Order {
        holder: Holder::Operator,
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
pub(crate) fn tls_of_a_tool(data: &Path, stage: Stage) -> Result<Option<MutualTls>, Error> {
    let dir = Directory::of_variable_or(data).filter(|_| stage >= Stage::Dial);
    let Some(keys) = dir.map(|dir| dir.authority()).transpose()?.flatten() else {
        return Ok(None);
    };
    let identity = identity_of_a_tool(keys.signer())?;
    let tls = MutualTls::new(keys.signer().anchor(), &identity, stage);
    tls.trusted().replace(keys.anchors());
    Ok(Some(tls))
}
