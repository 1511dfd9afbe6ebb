//! Refuses a new data directory on a volume that would lose acknowledged records.
//!
//! A volume that is configured but not mounted is always refused, because the node's data may be on
//! it. A volume that keeps nothing or drops flushes is refused if the node serves other hosts or is
//! a service, and its default durability is `disk`.
//!
//! A directory with data is never refused, and gets warnings instead. So does a trial on loopback.

use std::path::Path;

use corelog_config::NodeSettings;
use corelog_node_error::Error;
use corelog_tune::{Host, unmounted_volume_warning, volatile_volume_warnings};

use super::sandbox::LaunchMode;

/// Checks the volume that has the data directory or would get it, and returns its warnings. Writes
/// nothing.
///
/// # Errors
/// If the volume is refused. The message has the remedy.
pub fn check_volume(settings: &NodeSettings) -> Result<Vec<String>, Error> {
    // A directory that can't be looked into may have data. The later checks name the cause.
    if settings.data_dir.join("node.json").try_exists().is_err() {
        return Ok(Vec::new());
    }

    let (Ok(host), Ok(dir)) = (Host::open(Path::new("/")), std::path::absolute(&settings.data_dir))
    else {
        return Ok(Vec::new());
    };
    let unmounted = unmounted_volume_warning(&host, &dir);
    let volatile = volatile_volume_warnings(&host, &dir);
    let dir = dir.display();

    if settings.has_new_data_dir() {
        if let Some(reason) = unmounted {
            return Err(Error::new(format!("{dir} holds no data, and {reason}")));
        }
        if let Some(reason) = volatile.first()
            && promises_flushed_records(settings)
        {
            return Err(Error::new(format!(
                "{dir}: {reason}. If records may be lost, start with -s broker.corelog.durability=written"
            )));
        }
    }

    Ok(unmounted.into_iter().chain(volatile).map(|reason| format!("{dir}: {reason}")).collect())
}

/// Returns whether the node is more than a trial, and has the default durability `disk`.
fn promises_flushed_records(settings: &NodeSettings) -> bool {
    let durability = settings.broker.get("corelog.durability");
    let is_disk = durability.is_none_or(|value| value.trim().eq_ignore_ascii_case("disk"));
    is_disk && (settings.serves_other_hosts() || LaunchMode::detect() == LaunchMode::AsService)
}
