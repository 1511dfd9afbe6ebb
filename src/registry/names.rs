//! The spellings and the rules for the names of subjects and contexts.

use corelog_schema::{ALL_CONTEXTS, GLOBAL_CONTEXT, context_of};

use crate::error::{RefusalCode, Result};

/// The longest name of a subject, with its context.
const SUBJECT_BYTES_MAX: usize = 512;
/// Another spelling of the default context's prefix.
const DEFAULT_CONTEXT: &str = ":.:";

/// Returns the name of the context with this prefix, such as `.staging`, or `.` for the default.
pub(crate) fn context_name(prefix: &str) -> &str {
    if prefix.is_empty() { "." } else { prefix.trim_matches(':') }
}

/// Returns the prefix of a context, whose name may lack its dot or have its colons.
pub(crate) fn context_prefix(name: &str) -> String {
    match name.trim_matches(':') {
        "*" => ALL_CONTEXTS.to_owned(),
        name => format!(":.{}:", name.strip_prefix('.').unwrap_or(name)),
    }
}

/// Returns the one spelling under which a subject is stored. A subject that names no context gets
/// the prefix `context`.
pub(crate) fn qualify(subject: &str, context: &str) -> String {
    let prefix = if context_of(subject).is_empty() { context } else { "" };
    let qualified = format!("{prefix}{subject}");
    qualified.trim_start_matches(DEFAULT_CONTEXT).to_owned()
}

/// Returns whether a scope of settings is the whole registry or a whole context.
pub(crate) fn is_context(scope: &str) -> bool {
    context_of(scope) == scope
}

/// Checks the name of a subject or a context that is about to be written.
pub(crate) fn check_name(name: &str) -> Result<()> {
    if name.len() > SUBJECT_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(RefusalCode::InvalidSubject.because(format!(
            "a subject has at most {SUBJECT_BYTES_MAX} bytes, and no control characters"
        )));
    }
    if name == "*" || name.starts_with(ALL_CONTEXTS) {
        return Err(RefusalCode::InvalidSubject.because("a wildcard is not a subject"));
    }

    let (context, subject) = name.split_at(context_of(name).len());
    let is_in_global_context = context == GLOBAL_CONTEXT && !subject.is_empty();
    if is_in_global_context || matches!(subject, "__GLOBAL" | "__EMPTY") {
        return Err(RefusalCode::InvalidSubject.because(format!("the name {name} is reserved")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use corelog_schema::topic_of;

    use super::*;

    #[test]
    fn a_subject_has_one_spelling_one_context_and_one_topic() {
        for (given, context, stored, topic) in [
            ("orders-value", "", "orders-value", "orders"),
            (":.:orders-key", ":.a:", "orders-key", "orders"),
            ("orders", ":.a:", ":.a:orders", ":.a:orders"),
            (":.b:x-key-value", ":.a:", ":.b:x-key-value", ":.b:x-key"),
            ("-value", ":.:", "-value", "-value"),
        ] {
            assert_eq!(qualify(given, context), stored);
            assert_eq!(topic_of(stored), topic);
        }

        assert_eq!([":.é:x:y", ":.open", "x"].map(context_of), [":.é:", "", ""]);
    }
}
