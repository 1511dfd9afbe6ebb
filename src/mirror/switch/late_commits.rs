//! Finds the commits that came too late for an interrupted failback.
//!
//! A failback carries offsets over until it makes the topics mirrors. If it is killed after that,
//! consumers can still read and commit at the destination. The source may be writable and have
//! consumers by then, so the repeated command only names these commits.

use corelog_client::Error as ClientError;
use corelog_wire::kafka::OffsetAuthor;

use crate::topic_record::TopicRecord;
use crate::{ClusterPair, Difference, DifferenceKind, Severity};

/// Returns a warning for each offset that a client has committed at these mirrors, and that the
/// source doesn't have. A failed request is a warning too, because producers may be fenced.
pub(super) async fn differences(sides: &ClusterPair, mirrors: &[TopicRecord]) -> Vec<Difference> {
    if mirrors.is_empty() {
        return Vec::new();
    }

    compare_commits(sides, mirrors).await.unwrap_or_else(|error| {
        let message = format!("it is not known whether commits came too late to go back: {error}");
        vec![warning(message).with_remedy("Run the command again before consumers start.")]
    })
}

async fn compare_commits(
    sides: &ClusterPair,
    mirrors: &[TopicRecord],
) -> Result<Vec<Difference>, ClientError> {
    let mut differences = Vec::new();
    for group in sides.destination.list_groups().await? {
        let id = &group.id;
        let mut late = sides.destination.authored_offsets(id).await?.offsets;
        late.retain(|partition, (_, author)| {
            *author == OffsetAuthor::Client
                && mirrors.iter().any(|record| record.name() == partition.topic)
        });
        if late.is_empty() {
            continue;
        }

        let at_source = sides.source.committed_offsets_with_metadata(id).await?;
        late.retain(|partition, (commit, _)| at_source.get(partition) != Some(commit));
        for (partition, ((offset, _), _)) in late {
            let current = match at_source.get(&partition) {
                Some((offset, _)) => format!("offset {offset}"),
                None => "no offset".to_owned(),
            };
            let message = format!(
                "group '{id}': its commit of offset {offset} in {partition} came too late to go \
                 back to the source, where the group has {current}"
            );
            let remedy = "To keep it, set it there with 'corelog group seek'. Then run \
                          'corelog group offset-delete' here, so that the mirror follows again.";
            let difference = warning(message).with_group(id).with_remedy(remedy);
            differences.push(difference.with_topic(&partition.topic));
        }
    }
    Ok(differences)
}

fn warning(message: String) -> Difference {
    Difference::new(DifferenceKind::Groups, Severity::Warning, message)
}
