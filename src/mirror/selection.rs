//! Topics by pattern.

use std::fmt;

use regex::RegexSet;

use crate::{Error, Kind};

/// Patterns of topic names, in which `*` stands for any characters and `?` for one.
#[derive(Clone, Debug)]
pub struct Selection {
    patterns: Vec<String>,
    set: RegexSet,
}

impl Selection {
    /// # Errors
    /// `Invalid` for a pattern that no topic's name can match.
    pub fn parse(patterns: &[String]) -> Result<Self, Error> {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-*?".contains(c);
        let mut expressions = Vec::new();
        for pattern in patterns {
            if pattern.is_empty() || !pattern.chars().all(is_legal) {
                let why = format!(
                    "{pattern:?} is no pattern of topics: give a name, with * for any characters and ? for one, such as 'orders-*'"
                );
                return Err(Error::new(Kind::Invalid, why));
            }
            let expression = pattern
                .replace('.', r"\.")
                .replace('?', ".")
                .replace('*', ".*");
            expressions.push(format!("^{expression}$"));
        }
        let set = RegexSet::new(expressions)
            .map_err(|error| Error::new(Kind::Invalid, format!("read the patterns: {error}")))?;
        Ok(Self {
            patterns: patterns.to_vec(),
            set,
        })
    }

    pub fn matches(&self, topic: &str) -> bool {
        self.set.is_match(topic)
    }

    /// The patterns that match none of these topics.
    pub fn unmatched(&self, topics: &[&str]) -> Vec<&str> {
        let mut left = Vec::from_iter(self.patterns.iter().map(|pattern| Some(pattern.as_str())));
        for index in topics.iter().flat_map(|topic| self.set.matches(topic)) {
            left[index] = None;
        }
        left.into_iter().flatten().collect()
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}'", self.patterns.join("', '"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_the_name_and_a_dot_is_a_dot() {
        let selection = Selection::parse(&["a.*".into(), "b?".into()]).unwrap();
        let found =
            ["a.", "a.x", "b1", "ax", "b", "b12", "xb1"].map(|name| selection.matches(name));
        assert_eq!(found, [true, true, true, false, false, false, false]);
        assert_eq!(selection.unmatched(&["a.x", "c"]), ["b?"]);
        for wrong in ["", "a|b", "^a", "a b"] {
            assert!(Selection::parse(&[wrong.into()]).is_err(), "{wrong}");
        }
    }
}
