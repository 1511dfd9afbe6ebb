//! Refuses a data directory that belongs to Apache Kafka.

use std::path::Path;

use corelog_node_error::Error;

/// Files that Apache Kafka keeps beside its partitions.
const KAFKA_FILE_NAMES: [&str; 3] =
    ["meta.properties", "recovery-point-offset-checkpoint", "replication-offset-checkpoint"];

/// Checks that `dir` doesn't hold Apache Kafka's data. Kafka would treat anything written there as
/// its own.
///
/// # Errors
/// If the directory is Kafka's and corelog has never served from it. The message explains how to
/// migrate the topics.
pub fn check_not_kafka_dir(dir: &Path) -> Result<(), Error> {
    let has_corelog_files = ["node.json", "placement"].iter().any(|name| dir.join(name).exists());
    let Some(kafka_file) = KAFKA_FILE_NAMES.iter().find(|name| dir.join(name).exists()) else {
        return Ok(());
    };
    if has_corelog_files {
        return Ok(());
    }

    Err(Error::new(format!(
        "{} holds Apache Kafka's own data ({kafka_file}), which corelog neither reads nor changes. Start with \
         a new directory (--data DIR), and copy the topics from the running Kafka: all of them with \
         'corelog mirror run', or one with 'corelog consume TOPIC -b KAFKA -e --format json | \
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
        assert_eq!(check_not_kafka_dir(dir.path()), Ok(()));

        fs::write(dir.path().join("meta.properties"), "version=1\n").unwrap();
        let error = check_not_kafka_dir(dir.path()).unwrap_err().to_string();
        assert!(error.contains("corelog mirror run"), "{error}");

        // An earlier release has served from this directory, so its records must stay accessible.
        fs::write(dir.path().join("node.json"), "{}").unwrap();
        assert_eq!(check_not_kafka_dir(dir.path()), Ok(()));
    }
}
