//! Creates the authority for `corelog security init`, and loads it for the other commands. No node
//! needs to run.

use std::path::Path;
use std::time::Duration;

use corelog_peers::{MutualTls, Stage};
use corelog_tls::authority::{Authority, Directory, Holder, KeyRing, Order};
use corelog_tls::{Identity, now};

use crate::config::Settings;
use crate::data_dir::member::Member;
use crate::error::Error;
use crate::security::keeper::order;

/// The lifetime of the certificate that a command issues for itself.
const TOOL_LIFETIME/*>OPERATOR_CERTIFICATE_LIFETIME*/: Duration = Duration::from_secs(24 * 3600);

/// Creates an authority, a certificate for this machine, and the first administrator's password.
///
/// # Errors
/// If the directory already has an authority, or a file can't be written.
pub fn init/*>init_security_dir*/(dir: &Directory) -> Result<(), Error> {
    let check_no_authority = || {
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
    // Check before the lock, which a running node holds. Check again after it, because another
    // `init` may have been faster.
    check_no_authority()?;
    let _lock = dir.lock()?;
    check_no_authority()?;
    dir.create_admin()?;
    let keys = KeyRing::from(Authority::generate(now())?);
    dir.store_authority(&keys)?;
    let spec = order(&Settings::default(), Holder::Blank, None);
    Ok(dir.store_node_key(&keys.signer().issue(&spec, now())?)?)
}

/// Reads the authority's keys from a security directory.
///
/// # Errors
/// If the key is missing or can't be read.
pub fn authority/*>load_authority*/(dir: &Directory) -> Result<KeyRing, Error> {
    dir.authority()?.ok_or_else(|| {
        Error::new(format!(
            "{} lacks the authority's key: run this on a node of the cluster. {} Or give it with --dir DIR. \
             Don't run `corelog security init` if any node has an authority already: it would make a second one",
            dir.path().display(),
            Directory::AFTER_JOIN
        ))
    })
}

/// Returns the feature level stored in the node's data directory, or 0 before its first start. A
/// version that lacks this level no longer starts there. A relative data directory is resolved
/// against `working_dir`.
///
/// # Errors
/// If the data directory can't be read.
pub fn stored_level/*>stored_feature_level*/(settings: &Settings, working_dir: &Path) -> Result<u16, Error> {
    let data = working_dir.join(&settings.data);
    let member = Member::peek(&data)
        .map_err(|error| Error::in_file(format!("member.json in {}", data.display()), error))?;
    Ok(member.map_or(0, |member| member.level))
}

/// Issues the certificate with which a command authenticates to nodes. Its key is never stored.
pub(super) fn identity_of_a_tool/*>issue_operator_identity*/(authority: &Authority) -> Result<Identity, Error> {
    let spec = Order {
        holder: Holder::Operator,
        hosts: Vec::new(),
        lifetime: TOOL_LIFETIME,
    };
    Ok(authority.issue(&spec, now())?.identity)
}

/// Returns the TLS for a command that contacts peers on behalf of the stopped node in `data`.
/// `None` if `stage` dials without TLS, or if the authority is not found.
///
/// # Errors
/// If the authority can't be read.
pub(crate) fn tls_of_a_tool/*>operator_tls*/(data: &Path, stage: Stage) -> Result<Option<MutualTls>, Error> {
    let dir = Directory::of_variable_or(data).filter(|_| stage >= Stage::Dial);
    let Some(keys) = dir.map(|dir| dir.authority()).transpose()?.flatten() else {
        return Ok(None);
    };
    let identity = identity_of_a_tool(keys.signer())?;
    let tls = MutualTls::new(keys.signer().anchor(), &identity, stage);
    tls.trusted().replace(keys.anchors());
    Ok(Some(tls))
}
