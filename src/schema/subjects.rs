//! The parts of a subject's name. The subject `:.staging:orders-value` is in the context
//! `:.staging:`. All other subjects are in the default context, whose prefix is empty.

/// The scope of settings that apply to all contexts. It has no subjects.
pub const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";
/// The start of a prefix that selects subjects in all contexts.
pub const ALL_CONTEXTS: &str = ":*:";

/// Returns the prefix of a subject's context, with both colons.
pub fn context_of(subject: &str) -> &str {
    // Confluent stores such subjects in a context that has ids of its own.
    if subject.starts_with(ALL_CONTEXTS) {
        return ALL_CONTEXTS;
    }

    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.map_or("", |end| &subject[..end + ":.:".len()])
}

/// Returns the topic whose ACLs apply to a subject.
pub fn topic_of(subject: &str) -> &str {
    let topic = subject.strip_suffix("-value").or(subject.strip_suffix("-key"));
    topic.filter(|topic| !topic.is_empty()).unwrap_or(subject)
}
