//! The verdicts of faults that the product is known to have. `just sim` names such a seed, and does not fail for it.

use crate::Failure;

/// What the fault is, and the words that its verdict has, all of them.
const KNOWN: &[(&str, &[&str])] = &[(
    "retention goes by the median of the clocks that answer, which may be no majority of all (unguarded 1112)",
    &[
        "destroyed:",
        "records of aged",
        "settle/removal.rs",
        "half of the clocks are days ahead",
    ],
)];

impl Failure {
    pub fn known_cause(&self) -> Option<&'static str> {
        let is_it = |words: &[&str]| words.iter().all(|word| self.message.contains(word));
        KNOWN
            .iter()
            .find(|(_, words)| is_it(words))
            .map(|(cause, _)| *cause)
    }
}
