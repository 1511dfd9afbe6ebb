//! Kafka settings that are accepted but ignored, and the startup notice that lists them.

/// A Kafka setting that was set but has no effect in corelog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct IgnoredSetting {
    pub(super) name: String,
    pub(super) value: String,
    /// The file, environment variable or flag that set it.
    pub(super) origin: String,
    /// A short explanation of why the setting is ignored.
    pub(super) reason: String,
}

/// The maximum number of ignored settings that the notice names. The rest are only counted.
const LISTED_NAMES_MAX: usize = 6;

/// Summarizes the ignored settings in one line, grouped by reason, and refers to `explain_command`
/// for details. Returns `None` if there are none.
pub(super) fn ignored_settings_notice(
    ignored: &[IgnoredSetting],
    explain_command: &str,
) -> Option<String> {
    let mut names_by_reason: Vec<(&str, Vec<&str>)> = Vec::new();
    for setting in ignored {
        match names_by_reason.iter_mut().find(|(reason, _)| *reason == setting.reason) {
            Some((_, names)) => names.push(&setting.name),
            None => names_by_reason.push((&setting.reason, vec![&setting.name])),
        }
    }

    // List first what the operator can act on: unknown names, then settings that have a
    // replacement.
    names_by_reason
        .sort_by_key(|(reason, _)| (!reason.starts_with("unknown"), !reason.starts_with("use ")));

    let mut listed = 0;
    let mut parts = Vec::new();
    for (reason, names) in &names_by_reason {
        let remaining = LISTED_NAMES_MAX - listed;
        if remaining == 0 {
            break;
        }

        let names = &names[..names.len().min(remaining)];
        listed += names.len();
        parts.push(format!("{} ({reason})", names.join(", ")));
    }

    let more = match ignored.len() - listed {
        0 if ignored.is_empty() => return None,
        0 => String::new(),
        count => format!(", {count} more"),
    };
    Some(format!("without effect here: {}{more}: `{explain_command}`", parts.join(", ")))
}
