//! "Did you mean" suggestions for misspelled names.

/// Returns the candidate with the smallest edit distance to `name`, if that distance is at most a
/// third of the candidate's length.
pub fn nearest_name<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    candidates
        .map(|candidate| (edit_distance(name, candidate), candidate))
        .min()
        .filter(|(edits, candidate)| *edits <= candidate.len() / 3)
        .map(|(_, candidate)| candidate)
}

/// Returns the Levenshtein distance. Only the first 64 characters of each name count, which bounds
/// the cost.
fn edit_distance(a: &str, b: &str) -> usize {
    const LENGTH_MAX: usize = 64;
    let b: Vec<char> = b.chars().take(LENGTH_MAX).collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().take(LENGTH_MAX).enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let substitution = diagonal + usize::from(x != *y);
            diagonal = row[j + 1];
            row[j + 1] = substitution.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_that_was_meant() {
        let candidates = ["retention.ms", "retention.bytes", "segment.ms"];
        let suggest = |name| nearest_name(name, candidates.into_iter());
        assert_eq!(suggest("retention.m"), Some("retention.ms"));
        assert_eq!(suggest("retention_bytes"), Some("retention.bytes"));
        assert_eq!(suggest("cleanup"), None);
        assert_eq!(suggest(&"x".repeat(10_000)), None);
        assert_eq!(
            (edit_distance("", "abc"), edit_distance("kitten", "sitting")),
            (3, 3)
        );
    }
}
