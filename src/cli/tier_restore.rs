//! `corelog tier restore`: copies a topic from a bucket into a cluster.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use clap::{Args, value_parser};
use corelog_base::{BucketAddressing, BucketLocation, Offset, TopicId};
use corelog_metrics::humanize::format_bytes;
use corelog_mirror::restore::{
    RestoreOptions, RestorePlan, RestoreProgress, RestoredPartition, TierRestore,
};
use corelog_s3::{CredentialSource, S3Connector, S3Settings};
use corelog_tier::{Bucket, BucketConnector, ListDepth, ListRequest, OWNER_DIRECTORY};
use serde_json::json;

use super::common::{CommandError, CommonArgs, print, print_json, print_stderr};
use super::mirror::parse_byte_rate;
use super::tier::LocationArgs;
use super::topic::{TopicSettingArg, key_value_pairs, parse_setting, print_conversion_notes};

/// The arguments of `corelog tier restore`.
#[derive(Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    location: LocationArgs,
    /// The name that the topic had.
    topic: String,
    /// The source of the bucket's credentials: `file:PATH`, `environment`, `web-identity`,
    /// `container` or `instance`. They need to list and get objects.
    #[arg(long, value_name = "SOURCE")]
    credentials: String,
    /// A PEM file with the certificate authorities of the bucket's server. Default: the host's.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Restore the topic under this name.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// The topic's old id, if several topics had its name. The command lists them.
    #[arg(long, value_name = "ID", value_parser = parse_topic_id)]
    topic_id: Option<TopicId>,
    /// The object with which a partition ends, in place of its newest one; may be repeated. The
    /// command prints such keys if the bucket has several histories.
    #[arg(long, value_name = "KEY")]
    from: Vec<String>,
    /// Continue after missing or corrupt objects. Transactions that are open there are aborted.
    #[arg(long)]
    skip_gaps: bool,
    /// A setting that differs from the old topic's; may be repeated. Retention is unlimited unless
    /// it is given here.
    #[arg(short = 'c', long = "topic-config", alias = "config", value_name = "KEY=VALUE", value_parser = parse_setting)]
    configs: Vec<TopicSettingArg>,
    /// Replication factor; the broker's default if not given.
    #[arg(short, long, visible_alias = "replication-factor", value_parser = value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// The maximum rate in bytes per second, such as 50MB. The disks must hold what arrives within
    /// local.retention.ms.
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_rate)]
    rate: Option<u64>,
    /// Only show the topic's size, its gaps and its other histories.
    #[arg(short, long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: CommonArgs,
}

impl RestoreArgs {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let location = self.location.location()?;
        // Clap would repeat an invalid value, which may be a secret.
        let credentials = self.credentials.parse::<CredentialSource>();
        let connector = S3Connector::new(S3Settings {
            credentials: Some(
                credentials
                    .map_err(|reason| CommandError::usage(format!("--credentials: {reason}")))?,
            ),
            ca_file: self.ca_file.clone(),
            ..S3Settings::default()
        });
        print_conversion_notes(&self.configs);
        let destination = self.common.connect().await?;
        let bucket = connector.open(&location);
        check_access(&*bucket).await?;
        let restore = TierRestore::new(bucket, destination);
        let plan = restore
            .plan(&self.options(&location))
            .await
            .map_err(explain_failure)?;
        if !self.common.is_json() {
            let size = format_bytes(plan.bytes());
            print(&format!(
                "Topic '{}' with the id {} has {size} in {location}.\n",
                self.topic, plan.topic_id
            ))?;
        }
        for warning in &plan.warnings {
            print_stderr(&format!("warning: {warning}"));
        }
        plan.check_gaps()?;
        let partitions = if self.dry {
            plan.expected_partitions()
        } else {
            Box::pin(restore.run(&plan, &print_progress))
                .await
                .map_err(explain_failure)?
        };
        self.print_outcome(&plan, &partitions)
    }

    fn options(&self, location: &BucketLocation) -> RestoreOptions {
        // Other tools list keys with the prefix.
        let prefix = format!("{}/", location.prefix);
        let keys = self
            .from
            .iter()
            .map(|key| key.strip_prefix(&prefix).unwrap_or(key));
        RestoreOptions {
            topic: self.topic.clone(),
            topic_id: self.topic_id,
            new_name: self.new_name.clone(),
            settings: key_value_pairs(&self.configs).collect(),
            replicas: self.replicas,
            from: keys.map(str::to_owned).collect(),
            skips_gaps: self.skip_gaps,
            rate: self.rate,
        }
    }

    fn print_outcome(
        &self,
        plan: &RestorePlan,
        partitions: &[RestoredPartition],
    ) -> Result<(), CommandError> {
        let name = &plan.new_topic.name;
        if self.common.is_json() {
            return print_json(&json!({
                "topic": name,
                "source_topic_id": plan.topic_id.to_string(),
                "bytes": plan.bytes(),
                "warnings": plan.warnings,
                "partitions": Vec::from_iter(partitions.iter().map(partition_to_json)),
            }));
        }
        print(&String::from_iter(partitions.iter().map(format_partition)))?;
        if self.dry {
            return print("Nothing was changed.\n");
        }
        print(&format!(
            "Topic '{name}' is restored and writable. Groups' offsets and ACLs are not restored.\n\
             Its retention is unlimited, unless -c has set it: corelog topic alter {name} -s retention.ms=TIME\n"
        ))
    }
}

/// Returns the advice of a recovery that may cost these tiered topics some offsets. It is empty
/// without a location or a topic.
pub fn format_restore_advice(location: Option<&BucketLocation>, topics: &BTreeSet<&str>) -> String {
    let Some(location) = location.filter(|_| !topics.is_empty()) else {
        return String::new();
    };
    let mut server = format!("--region {}", location.region);
    if let Some(endpoint) = &location.endpoint {
        server += &format!(" --endpoint '{endpoint}'");
    }
    server += match location.addressing {
        BucketAddressing::Path => " --addressing path",
        BucketAddressing::Virtual => " --addressing virtual",
    };
    let mut advice = "The bucket may have records that the recovery gives up. Restore them into a new topic before \
        retention deletes them, with the SOURCE of tier.credentials:\n"
        .to_owned();
    for topic in topics {
        advice += &format!(
            "  corelog tier restore {location} {topic} --as {topic}-restored {server} --credentials SOURCE\n"
        );
    }
    advice
}

fn parse_topic_id(text: &str) -> Result<TopicId, &'static str> {
    text.parse().map_err(
        |()| "give the id as the bucket's keys have it: 32 hexadecimal digits with hyphens",
    )
}

/// Sends one request without retries, so that a wrong endpoint or key is reported at once.
async fn check_access(bucket: &dyn Bucket) -> Result<(), corelog_mirror::Error> {
    let request = ListRequest {
        directory: OWNER_DIRECTORY.into(),
        depth: ListDepth::Children,
        continuation: None,
    };
    bucket.list(request).await.map(drop).map_err(|mut error| {
        // The client's remedy names the setting of a node.
        error.message = error.message.replace("tier.ca_file", "--ca-file");
        error.into()
    })
}

/// Converts an error, and adds the remedy that this command offers.
fn explain_failure(error: corelog_mirror::Error) -> CommandError {
    let hint = match &error.kind {
        corelog_mirror::ErrorKind::Client(cause) if cause.context.contains("tier init") => {
            "The cluster needs a new prefix of its own. To keep all records on its disks instead, pass \
             -c remote.storage.enable=false."
        }
        kind if error.is_retriable()
            || matches!(
                kind,
                corelog_mirror::ErrorKind::Bucket(_) | corelog_mirror::ErrorKind::TimedOut
            ) =>
        {
            "Repeat the command: it continues where it has stopped."
        }
        _ => return error.into(),
    };
    CommandError {
        hint: Some(hint.to_owned()),
        ..error.into()
    }
}

fn print_progress(progress: RestoreProgress) {
    print_stderr(&format!(
        "restored {} of {}",
        format_bytes(progress.restored_bytes),
        format_bytes(progress.total_bytes)
    ));
}

/// Formats a partition's offsets, with one further line per gap and warning.
fn format_partition(restored: &RestoredPartition) -> String {
    let describe =
        |offsets: &Range<Offset>| format!("offsets {} to {}", offsets.start, offsets.end.plus(-1));
    let mut text = if restored.offsets.is_empty() {
        format!("partition {}: no records\n", restored.partition)
    } else {
        format!(
            "partition {}: {}\n",
            restored.partition,
            describe(&restored.offsets)
        )
    };
    text.extend(
        restored
            .gaps
            .iter()
            .map(|gap| format!("  without {}\n", describe(gap))),
    );
    text.extend(
        restored
            .warnings
            .iter()
            .map(|warning| format!("  warning: {warning}\n")),
    );
    text
}

fn partition_to_json(restored: &RestoredPartition) -> serde_json::Value {
    json!({
        "partition": restored.partition.0,
        "start_offset": restored.offsets.start.0,
        "end_offset": restored.offsets.end.0,
        "gaps": Vec::from_iter(restored.gaps.iter().map(|gap| [gap.start.0, gap.end.0])),
        "warnings": restored.warnings,
    })
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn the_advice_of_a_recovery_is_a_command_for_the_same_location() {
        for (endpoint, addressing) in [
            (None, BucketAddressing::Path),
            (Some("https://store.invalid"), BucketAddressing::Virtual),
        ] {
            let location = corelog_tier::parse_location(
                "s3://logs/old",
                Some("eu-west-1"),
                endpoint,
                Some(addressing),
            )
            .unwrap();
            assert_eq!(format_restore_advice(Some(&location), &BTreeSet::new()), "");
            let advice =
                format_restore_advice(Some(&location), &["orders"].into()).replace('\'', "");
            let words = advice
                .split_once("corelog tier ")
                .unwrap()
                .1
                .split_whitespace();
            let matches =
                RestoreArgs::augment_args(Command::new("restore")).try_get_matches_from(words);
            let arguments = RestoreArgs::from_arg_matches(&matches.unwrap()).unwrap();
            assert_eq!(arguments.location.location().unwrap(), location);
            assert_eq!(arguments.topic, "orders");
        }
    }
}
