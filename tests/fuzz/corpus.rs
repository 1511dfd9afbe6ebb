//! Reads corpus files. Each line is one seed input in the form `label hex`. Empty lines and lines
//! that start with `#` are skipped.

use std::path::Path;

/// A labelled input from which the fuzzer derives its mutations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Seed {
    pub label: String,
    pub bytes: Vec<u8>,
}

/// Reads the seeds of a corpus file. Returns an empty list if the file does not exist.
///
/// # Panics
/// If the file is unreadable or a line is not `label hex`. The corpus is part of the source tree,
/// so that is a bug.
pub fn read_corpus(path: &Path) -> Vec<Seed> {
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Vec::new(),
        Err(error) => panic!("{}: {error}", path.display()),
    };

    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| parse_seed(line).unwrap_or_else(|| panic!("{}: {line:?}", path.display())))
        .collect()
}

/// Parses a `label hex` line. Returns `None` if the hex digits are invalid.
pub(crate) fn parse_seed(line: &str) -> Option<Seed> {
    // A label without digits stands for an empty input.
    let (label, digits) = line.trim_end().split_once(' ').unwrap_or((line.trim_end(), ""));
    Some(Seed { label: label.to_owned(), bytes: hex::decode(digits).ok()? })
}

/// Formats bytes as lower-case hex digits, as in a corpus file.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_seed() {
        let seed = parse_seed("v3 00ff7a").expect("the line is valid");
        assert_eq!((seed.label.as_str(), hex(&seed.bytes).as_str()), ("v3", "00ff7a"));

        assert_eq!(parse_seed("empty").map(|s| s.bytes), Some(vec![]));
        assert_eq!(parse_seed("odd 00f"), None);
        assert_eq!(parse_seed("not hex"), None);
    }
}
