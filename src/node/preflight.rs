//! `corelog config check`: finds the startup errors that can be predicted on this machine.
//!
//! It writes nothing, binds no port and contacts no other node, so it can run beside a broker.

use std::path::Path;

use corelog_rt::Runtime;
use tokio::task::LocalSet;

use crate::certificates::CertificateWatcher;
use crate::config::NodeSettings;
use crate::data_dir::identity::{check_node_id, load_error};
use crate::data_dir::kafka_dir::check_not_kafka_dir;
use crate::data_dir::member::{self, LocalMember};
use crate::error::Error;
use crate::host::checks::{assign_cpus, check_ports};
use crate::host::peer_address::{JoinListMatch, find_in_join_list};
use crate::logins::LoginConfig;
use crate::security::start::find_authority_source;

/// Checks whether `serve` would pass its startup checks with these settings.
///
/// # Errors
/// One message per failed check.
pub async fn check_start(settings: &NodeSettings) -> Result<(), Vec<String>> {
    LocalSet::new()
        .run_until(check_all(&Runtime::housekeeping(), settings))
        .await
}

/// Checks the data directory, logins, certificates, cores and ports, and collects all errors.
async fn check_all(rt: &Runtime, settings: &NodeSettings) -> Result<(), Vec<String>> {
    let data = &settings.data_dir;
    let mut results = vec![
        check_data_path(data),
        check_not_kafka_dir(data),
        LoginConfig::check(settings).await,
        check_node_id(rt, data, settings.node_id).await,
        CertificateWatcher::load(&mut settings.clone()).map(drop),
    ];
    let security_dir = settings.security_dir();
    results.extend(security_dir.map(|dir| find_authority_source(settings, &dir).map(drop)));

    let allowed = corelog_rt::allowed_cpus();
    let cpus = assign_cpus(&settings.cores, &allowed, corelog_rt::effective_cpu_count());
    let cores = cpus.as_ref().map_or(1, Vec::len);
    results.push(cpus.map(drop));
    results.push(
        check_addresses(
            rt,
            settings.clone(),
            u16::try_from(cores).unwrap_or(u16::MAX),
        )
        .await,
    );

    let errors: Vec<String> = results
        .into_iter()
        .filter_map(Result::err)
        .map(|error| error.to_string())
        .collect();
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors)
    }
}

/// Fails if the data directory or one of its ancestors is a file. Startup creates missing
/// directories.
fn check_data_path(data: &Path) -> Result<(), Error> {
    match data.ancestors().find(|path| path.exists()) {
        Some(path) if !path.is_dir() => Err(Error::new(format!(
            "data is {}, and {} is not a directory",
            data.display(),
            path.display()
        ))),
        _ => Ok(()),
    }
}

/// Determines this node's peer address, and checks the ports of all listeners.
async fn check_addresses(
    rt: &Runtime,
    mut settings: NodeSettings,
    cores: u16,
) -> Result<(), Error> {
    let path = settings.data_dir.join(member::FILE_NAME);
    let member = LocalMember::load_blocking(&settings.data_dir)
        .map_err(|error| load_error(path.display(), error))?;

    let join = settings.join.clone();
    let mut peers_listen = settings.peers_listen;
    // A member has stored its own name, and doesn't search for it in `join`.
    if !join.is_empty()
        && member.is_none_or(|member| member.voters.is_empty())
        && let JoinListMatch::Listed(peer_address) =
            find_in_join_list(rt, &mut settings, &join).await?
    {
        peers_listen = Some(peer_address.listen);
    }

    check_ports(&settings, peers_listen, cores)
}
