//! The verdicts of faults that the product is known to have. `just sim` names such a seed, and does not fail for it.

use crate::Failure;

/// One way in which a known fault shows.
struct Known {
    fault: &'static str,
    /// The verdict has all of these words.
    verdict: &'static [&'static str],
    /// So has the story of the seed.
    story: &'static [&'static str],
}

const KNOWN: &[Known] = &[
    Known {
        fault: "contradicted: after an unnoticed restore, health doesn't say why a move waits",
        verdict: &["silent: health is good", "its move does not end"],
        story: &["restore "],
    },
    Known {
        fault: "removed fork: nothing names the records of a restored single node that is removed before it notices",
        verdict: &["destroyed:", "are on no disk"],
        story: &[
            "restore 0, from a cluster of 1",
            "SetNode(NodeId(0), Removed)",
        ],
    },
    Known {
        fault: "full: deleting waits for a journal without room",
        verdict: &["full: a full disk keeps"],
        story: &["SmallDisk"],
    },
];

impl Failure {
    /// The fault behind each of its verdicts. None if any verdict is a new one.
    pub fn known_causes(&self) -> Option<Vec<&'static str>> {
        let (verdicts, story) = self.message.split_once("\n\n")?;
        let has = |text: &str, words: &[&str]| words.iter().all(|word| text.contains(word));
        let cause = |verdict| {
            let is_it = |known: &&Known| has(verdict, known.verdict) && has(story, known.story);
            KNOWN.iter().find(is_it).map(|known| known.fault)
        };
        verdicts.split('\n').map(cause).collect()
    }
}
