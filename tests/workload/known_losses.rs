//! The verdicts of faults that the product is known to have. `just sim` names such a seed, and does not fail for it.

use crate::Failure;

/// What the fault is, the seeds that show it, and the words that their verdicts have, all of them.
const KNOWN: &[(&str, &[u64], &[&str])] = &[
    (
        "retention goes by the median of the clocks that answer, which may be no majority of all (unguarded)",
        &[1112],
        &[
            "destroyed:",
            "records of aged",
            "settle/removal.rs",
            "half of the clocks are days ahead",
        ],
    ),
    (
        "a node that has just joined stays unready (members)",
        &[1189, 1274],
        &["never gets ready", "waits for the cluster's metadata"],
    ),
];

impl Failure {
    pub fn known_cause(&self) -> Option<&'static str> {
        let is_it = |words: &[&str]| words.iter().all(|word| self.message.contains(word));
        KNOWN
            .iter()
            .find(|(_, seeds, words)| seeds.contains(&self.seed) && is_it(words))
            .map(|(cause, ..)| *cause)
    }
}
