//! Describes the histories of a partition in a bucket, for the mirror's errors and for `corelog
//! tier restore`.

use std::ops::Range;

use corelog_base::Offset;
use corelog_metrics::humanize::format_bytes;
use corelog_mirror::HistorySummary;

use crate::values::datetime::format_time;

/// Describes each history, with the flag that names it.
pub(crate) fn format_histories(histories: &[HistorySummary]) -> String {
    let mut text = String::new();
    for history in histories {
        text += &format!(
            "  partition {}: {} ({})",
            history.partition,
            format_offsets(&history.offsets),
            format_bytes(history.bytes)
        );
        if let Some(start) = history.own_objects_start {
            text += &format!(", with objects of its own from offset {start}");
        }
        text += &format!(
            "\n    newest record {}, last upload {}\n    --from {}\n",
            format_time(history.newest_record),
            format_time(history.stored_at),
            history.key
        );
    }

    text
}

/// Formats a range by its first and its last offset.
pub(crate) fn format_offsets(offsets: &Range<Offset>) -> String {
    format!("offsets {} to {}", offsets.start, offsets.end.plus(-1))
}
