//! Finds a topic's id by the names in the footers of a bucket.

use corelog_base::{ColdSort, TopicId, nearest_name};
use corelog_tier::{
    DataFooter, ListDepth, ObjectKind, parse_object_key, parse_topic_directory, topic_directory,
};

use super::source::{Listing, SourceBucket};
use crate::wait::join_bounded;
use crate::{Error, ErrorKind};

/// The most topics or folders that a refusal names.
const LISTED_NAMES_MAX: usize = 20;

/// Returns the id of the one topic with this name. `chosen` limits the search to that id.
///
/// # Errors
/// `Refused` if there is no such topic, and `AmbiguousTopic` if there are several.
pub(super) async fn find_topic(
    bucket: &SourceBucket,
    name: &str,
    chosen: Option<TopicId>,
) -> Result<TopicId, Error> {
    let directories = match chosen {
        Some(id) => vec![topic_directory(id)],
        None => bucket.directories(String::new()).await?,
    };
    let ids = directories
        .iter()
        .filter_map(|directory| parse_topic_directory(directory));
    let footers = join_bounded(ids.map(|id| first_footer(bucket, id))).await?;
    let (mut matching, others): (Vec<_>, Vec<_>) = footers
        .into_iter()
        .flatten()
        .partition(|footer| footer.topic.name == name);
    matching.cold_sort_by_key(|footer| (footer.row.retention_time, footer.prefix));
    match (&matching[..], chosen) {
        ([only], _) => Ok(only.prefix.topic_id),
        ([], Some(id)) => {
            let message = format!("the prefix has no objects of a topic '{name}' with the id {id}");
            Err(Error::new(ErrorKind::Refused, message))
        }
        ([], None) => Err(Error::new(
            ErrorKind::Refused,
            describe_absence(name, &others, &directories),
        )),
        _ => {
            let candidates = matching
                .iter()
                .map(|footer| (footer.prefix.topic_id, footer.row.retention_time));
            let message = format!(
                "{} topics had the name '{name}': choose one with --topic-id",
                matching.len()
            );
            Err(Error::new(
                ErrorKind::AmbiguousTopic(candidates.collect()),
                message,
            ))
        }
    }
}

/// Reads the first intact footer of a topic. Any will do, because a topic keeps its name.
async fn first_footer(bucket: &SourceBucket, id: TopicId) -> Result<Option<DataFooter>, Error> {
    let mut listing = Listing::new(topic_directory(id), ListDepth::Recursive);
    while let Some(page) = listing.next_page(bucket).await? {
        for (prefix, name) in page.into_keys().filter_map(|key| parse_object_key(&key)) {
            if name.kind == ObjectKind::Data
                && let Some(footer) = bucket.intact_footer(prefix, name).await?
            {
                return Ok(Some(footer));
            }
        }
    }
    Ok(None)
}

/// Returns the message for a name that none of the topics has.
fn describe_absence(name: &str, topics: &[DataFooter], directories: &[String]) -> String {
    let mut names = Vec::from_iter(topics.iter().map(|footer| footer.topic.name.as_str()));
    names.cold_sort();
    names.dedup();
    let advice = match nearest_name(name, names.iter().copied()) {
        Some(nearest) => format!("Did you mean '{nearest}'?"),
        None if names.is_empty() => {
            // The old location may have been lost with the disks.
            let folders = match &directories[..directories.len().min(LISTED_NAMES_MAX)] {
                [] => "With a shorter prefix, this command lists the folders".to_owned(),
                listed => format!("Its folders include {}", listed.join(", ")),
            };
            format!("It has no topic at all: give the location that the old cluster had. {folders}")
        }
        None => {
            names.truncate(LISTED_NAMES_MAX);
            format!("Its topics include {}", names.join(", "))
        }
    };
    format!("the prefix has no objects of topic '{name}'. {advice}")
}
