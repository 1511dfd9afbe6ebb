//! Ends the reverse mirroring of promoted topics, without contacting their source.

use corelog_base::{MirrorStanding, Role};
use corelog_client::Client;

use super::plan::{Line, Plan};
use crate::cluster::Cluster;
use crate::comparison::offsets;
use crate::record::{Record, partitions, those};
use crate::{Error, Step, pair};

/// The command `mirror end-reverse`, which permanently ends reverse mirroring. The source keeps its
/// fence.
pub struct EndReverse {
    pub destination: Client,
}

impl EndReverse {
    /// Plans the command, and lists the offsets that the source may lack. It changes nothing.
    ///
    /// # Errors
    /// `Refused` if a pattern matches no mirrored topic, or a switch has started on one.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let records = Cluster::destination(&self.destination)
            .select(patterns)
            .await?;
        let reversed = partitions(&those(&records, Record::is_reversed));
        let statuses = self.destination.mirror_standings(&reversed).await;
        let mut lines = Vec::new();
        for record in &records {
            if record.role() == Role::Mirror {
                lines.push(Line::of(
                    record,
                    "is a mirror here. A way back ends at the cluster that takes the writes",
                ));
            } else if !record.is_reversed() {
                lines.push(Line::of(record, "has no way back"));
            } else if record.note.step != Step::None {
                return Err(record.refusal("a switch has started. Run that command again, or end it with 'corelog mirror failover'"));
            } else {
                lines.push(Line::of(record, format!(
                    "its records will no longer go back to the cluster {}. That can't be undone, and later writes there are not reported as stranded",
                    record.note.source_cluster
                )));
                lines.push(Line::of(
                    record,
                    "the source was not checked. It may have lost records, or the topic, since 'corelog mirror run' last reported",
                ));
                for partition in record.partitions() {
                    let status = statuses.get(&partition).and_then(|result| result.as_ref().ok());
                    let text = unreturned(status)
                        .map(|text| format!("partition {}: {text}", partition.partition));
                    lines.extend(text.map(|text| Line::of(record, text)));
                }
            }
        }
        Ok(Plan {
            lines,
            records,
            ..Plan::default()
        })
    }

    /// Turns off reverse mirroring for the plan's topics, and returns the lines to print.
    ///
    /// # Errors
    /// If the cluster refuses, or another command has changed a topic since the plan.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let mut records = those(&plan.records, Record::is_reversed);
        let end_reverse = |record: &mut Record| {
            record.topic.target.reverse = false;
            record.note.has_ended_reverse = true;
        };
        Cluster::destination(&self.destination)
            .change(&mut records, end_reverse)
            .await?;
        pair::forget_unused_sources(&self.destination, &plan.records).await?;
        let text = "its way back has ended. Nothing was changed at the source";
        Ok(records
            .iter()
            .map(|record| Line::of(record, text))
            .collect())
    }
}

/// Describes the offsets of a partition that the source may lack, or returns `None` if it has all.
fn unreturned/*>describe_missing_offsets*/(status: Option<&MirrorStanding>) -> Option<String> {
    let Some(status) = status else {
        return Some("its leader doesn't answer, so the source may lack records".to_owned());
    };
    let reported = status
        .report
        .as_ref()
        .and_then(|(report, _)| report.source_end);
    let source_end = reported.or(status.promotion_offset).unwrap_or_default();
    offsets(source_end, status.end).map(|range| format!("the source may lack {range}"))
}
