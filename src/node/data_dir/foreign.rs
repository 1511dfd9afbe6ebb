//! A data directory that is another program's.

use std::path::Path;

use crate::error::Error;

/// Files that Apache Kafka keeps beside its partitions.
const OF_KAFKA: [&str; 3] = [
    "meta.properties",
    "recovery-point-offset-checkpoint",
    "replication-offset-checkpoint",
];

/// Nothing may be written into a folder that holds Kafka's own data: Kafka would take it for a part of it.
///
/// # Errors
/// The folder is Kafka's, and corelog has never served from it; how its topics come over.
pub(crate) fn check_owner(dir: &Path) -> Result<(), Error> {
    let is_ours = ["node.json", "placement"]
        .iter()
        .any(|name| dir.join(name).exists());
    let Some(found) = OF_KAFKA.iter().find(|name| dir.join(name).exists()) else {
        return Ok(());
    };
    if is_ours {
        return Ok(());
    }
    Err(Error::new(format!(
        "{} holds Apache Kafka's own data ({found}), which corelog neither reads nor changes. Start with \
         a new folder (--data DIR), and copy the topics from the running Kafka: all of them with \
         'corelog mirror run', or one with 'corelog consume TOPIC -b KAFKA -e --read-committed --format json | \
         corelog produce TOPIC -f json'. docs/from-kafka.md has the steps",
        dir.display()
    )))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn kafkas_data_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(check_owner(dir.path()), Ok(()));
        fs::write(dir.path().join("meta.properties"), "version=1\n").unwrap();
        let refused = check_owner(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("corelog mirror run"), "{refused}");
        // An earlier release has served from there: its records stay within reach.
        fs::write(dir.path().join("node.json"), "{}").unwrap();
        assert_eq!(check_owner(dir.path()), Ok(()));
    }
}
