//! Regular expressions from clients, in the syntax of RE2 that Kafka's brokers use.

use regex::{Regex, RegexBuilder};

use crate::{Error, Result};

/// The longest regular expression that a client may send.
const PATTERN_BYTES_MAX: usize = 4 << 10;
/// The limit on the memory of a compiled regular expression.
const COMPILED_BYTES_MAX: usize = 256 << 10;

/// Compiles a pattern so that it matches only a whole string.
///
/// # Errors
/// `InvalidRegularExpression` if the pattern is malformed or too large.
pub(crate) fn compile_anchored(pattern: &str) -> Result<Regex> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(Error::InvalidRegularExpression);
    }

    // Also compile the pattern alone. Otherwise one such as `a)|(b` could close the enclosing
    // group.
    compile(pattern)?;
    compile(&format!("^(?:{pattern})$"))
}

/// Compiles a pattern as it is, within the limit on memory.
fn compile(pattern: &str) -> Result<Regex> {
    RegexBuilder::new(pattern)
        .size_limit(COMPILED_BYTES_MAX)
        .build()
        .map_err(|_| Error::InvalidRegularExpression)
}
