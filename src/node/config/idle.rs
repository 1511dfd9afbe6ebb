//! Settings that were given and have no effect, and the line that names them.

/// One of Kafka's settings that has no effect here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Idle {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) from: String,
    /// A few words.
    pub(super) why: String,
}

/// Names that a line has; the others are counted.
const NAMES_TOLD_MAX: usize = 6;

/// All in one line: those that can be said otherwise first.
pub(super) fn idle_line(idle: &[Idle], explain: &str) -> Option<String> {
    let mut reasons: Vec<(&str, Vec<&str>)> = Vec::new();
    for one in idle {
        match reasons.iter_mut().find(|(why, _)| *why == one.why) {
            Some((_, names)) => names.push(&one.name),
            None => reasons.push((&one.why, vec![&one.name])),
        }
    }
    reasons.sort_by_key(|(why, _)| (!why.starts_with("unknown"), !why.starts_with("use ")));
    let mut told = 0;
    let mut parts = Vec::new();
    for (why, names) in &reasons {
        let room = NAMES_TOLD_MAX - told;
        if room == 0 {
            break;
        }
        let names = &names[..names.len().min(room)];
        told += names.len();
        parts.push(format!("{} ({why})", names.join(", ")));
    }
    let more = match idle.len() - told {
        0 if idle.is_empty() => return None,
        0 => String::new(),
        count => format!(", {count} more"),
    };
    Some(format!(
        "without effect here: {}{more}: `{explain}`",
        parts.join(", ")
    ))
}
