//! `corelog config check`: the refusals of a start that can be foreseen on this machine.
//!
//! It writes nothing, takes no port and asks no other node, so it can run beside a broker.

use std::path::Path;

use corelog_rt::Runtime;
use tokio::task::LocalSet;

use crate::certificates::Certificates;
use crate::config::Settings;
use crate::data_dir::foreign::check_owner;
use crate::data_dir::identity::check_id;
use crate::data_dir::member::Member;
use crate::error::Error;
use crate::host::checks::{check_ports, place_cores};
use crate::host::peer_address::{Match, find_among};
use crate::logins::Logins;
use crate::security::start::source;

/// Whether `serve` would get past its own checks with these settings.
///
/// # Errors
/// All that it would refuse, one by one.
pub async fn check_start(settings: &Settings) -> Result<(), Vec<String>> {
    LocalSet::new()
        .run_until(check_all(&Runtime::housekeeping(), settings))
        .await
}

async fn check_all(rt: &Runtime, settings: &Settings) -> Result<(), Vec<String>> {
    let data = &settings.data;
    let mut checked = vec![
        check_folder(data),
        check_owner(data),
        Logins::check(settings).await,
        check_id(rt, data, settings.node_id).await,
        Certificates::load(&mut settings.clone()).map(drop),
    ];
    let security_dir = settings.security_dir();
    checked.extend(security_dir.map(|dir| source(settings, &dir).map(drop)));
    let allowed = corelog_rt::allowed_cpus();
    let cpus = place_cores(&settings.cores, &allowed, corelog_rt::cpus_in_time());
    let cores = cpus.as_ref().map_or(1, Vec::len);
    checked.push(cpus.map(drop));
    checked.push(
        check_addresses(
            rt,
            settings.clone(),
            u16::try_from(cores).unwrap_or(u16::MAX),
        )
        .await,
    );
    let wrong: Vec<String> = checked
        .into_iter()
        .filter_map(Result::err)
        .map(|error| error.to_string())
        .collect();
    if wrong.is_empty() { Ok(()) } else { Err(wrong) }
}

/// A start makes the folders that are missing, but not within a file.
fn check_folder(data: &Path) -> Result<(), Error> {
    match data.ancestors().find(|path| path.exists()) {
        Some(path) if !path.is_dir() => Err(Error::new(format!(
            "data is {}, and {} is not a folder",
            data.display(),
            path.display()
        ))),
        _ => Ok(()),
    }
}

async fn check_addresses(rt: &Runtime, mut settings: Settings, cores: u16) -> Result<(), Error> {
    let member = Member::peek(&settings.data).map_err(Error::new)?;
    let join = settings.join.clone();
    let mut peers = settings.peers_listen;
    // A member knows its own name, and doesn't look for it in `join`.
    if !join.is_empty()
        && member.is_none_or(|member| member.voters.is_empty())
        && let Match::Here(own) = find_among(rt, &mut settings, &join).await?
    {
        peers = Some(own.listen);
    }
    check_ports(&settings, peers, cores)
}
