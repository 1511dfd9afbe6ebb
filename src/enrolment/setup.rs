//! Creates the authority for `corelog security init`, and loads it for the other commands. No node
//! needs to run.

use std::path::Path;
use std::time::Duration;

use corelog_config::NodeSettings;
use corelog_data_dir::member::LocalMember;
use corelog_node_error::Error;
use corelog_peers::{MutualTls, PeerCredentials, PeerTlsStage};
use corelog_tls::authority::{
    AuthorityKeyRing, CertificateAuthority, CertificateHolder, CertificateSpec, SecurityDir,
};
use corelog_tls::{KeyWithChain, now};

use crate::certificate_manager::{certificate_holder, certificate_spec};

/// The lifetime of the certificate that a command issues for itself.
const OPERATOR_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Creates an authority, a certificate for this machine, and the first administrator's password.
///
/// It never overwrites a file. A single node without `--insecure` is secure from its next start.
///
/// # Errors
/// If the directory already has an authority or an earlier one's password, or a file can't be
/// written.
pub fn init_security_dir(dir: &SecurityDir) -> Result<(), Error> {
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

    // An existing password is kept. If a node has run here, it may have leaked with the old key.
    if dir.admin_password_path().exists() && dir.node_address_path().exists() {
        return Err(Error::new(format!(
            "{} is left from an earlier authority, and nothing was changed. Delete it and client.properties, and \
             run this again",
            dir.admin_password_path().display()
        )));
    }

    dir.create_admin()?;
    let keys = AuthorityKeyRing::from(CertificateAuthority::generate(now())?);
    dir.store_authority(&keys)?;

    let spec = certificate_spec(&NodeSettings::default(), CertificateHolder::UnjoinedNode, None);
    Ok(dir.store_node_key(&keys.signer().issue(&spec, now())?)?)
}

/// Reads the authority's keys from a security directory.
///
/// # Errors
/// If the key is missing or can't be read.
pub fn load_authority(dir: &SecurityDir) -> Result<AuthorityKeyRing, Error> {
    dir.load_authority()?.ok_or_else(|| {
        Error::new(format!(
            "{} lacks the authority's key: run this on a node of the cluster. {} Or give it with --dir DIR. \
             Don't run `corelog security init` if any node has an authority already: it would make a second one",
            dir.path().display(),
            SecurityDir::NOT_FOUND_HINT
        ))
    })
}

/// Returns the feature level stored in the node's data directory, or 0 before its first start. A
/// version that lacks this level no longer starts there. A relative data directory is resolved
/// against `working_dir`.
///
/// # Errors
/// If the data directory can't be read.
pub fn stored_feature_level(settings: &NodeSettings, working_dir: &Path) -> Result<u16, Error> {
    let data = working_dir.join(&settings.data_dir);
    let member = LocalMember::load_blocking(&data)
        .map_err(|error| Error::in_file(format!("member.json in {}", data.display()), error))?;
    Ok(member.map_or(0, |member| member.feature_level))
}

/// Issues the certificate with which a command authenticates to nodes. Its key is never stored.
pub(super) fn issue_operator_identity(
    authority: &CertificateAuthority,
) -> Result<KeyWithChain, Error> {
    let spec = CertificateSpec {
        holder: CertificateHolder::Operator,
        hosts: Vec::new(),
        lifetime: OPERATOR_CERTIFICATE_LIFETIME,
    };
    Ok(authority.issue(&spec, now())?.identity)
}

/// Returns the TLS for a command that contacts peers on behalf of the stopped node in `data`.
/// `None` if `stage` dials without TLS, or if the authority is not found.
///
/// # Errors
/// If the authority can't be read.
pub fn operator_tls(data: &Path, stage: PeerTlsStage) -> Result<Option<MutualTls>, Error> {
    let dir = SecurityDir::from_env_or_find(data).filter(|_| stage >= PeerTlsStage::Dial);
    let Some(keys) = dir.map(|dir| dir.load_authority()).transpose()?.flatten() else {
        return Ok(None);
    };

    let identity = issue_operator_identity(keys.signer())?;
    Ok(Some(mutual_tls(&keys, &identity, stage)))
}

/// Returns the credentials with which a starting member queries its peers before it writes
/// anything. The stored certificate may have expired, so they have one that exists only in memory.
///
/// # Errors
/// If the authority can't be read.
pub fn unsaved_credentials(
    settings: &NodeSettings,
    member: &LocalMember,
) -> Result<PeerCredentials, Error> {
    let keys = settings.security_dir().map(|dir| dir.load_authority()).transpose()?.flatten();
    let Some(keys) = keys else {
        return Ok(settings.credentials());
    };

    let spec = certificate_spec(settings, certificate_holder(member), None);
    let identity = keys.signer().issue(&spec, now())?.identity;
    let tls = mutual_tls(&keys, &identity, member.tls_stage);
    Ok(PeerCredentials { tls: Some(tls), ..settings.credentials() })
}

/// Returns the TLS for peers that presents `identity`, and trusts all authorities of `keys`.
fn mutual_tls(keys: &AuthorityKeyRing, identity: &KeyWithChain, stage: PeerTlsStage) -> MutualTls {
    let tls = MutualTls::new(keys.signer().anchor(), identity, stage);
    tls.trusted().replace(keys.anchors());
    tls
}
