//! The output of `corelog tune` as text and as JSON, and its exit codes.

use corelog_cli::{EXIT_PARTIAL, Failure, Latency, counted, table};
use corelog_tune::{Applied, Broker, Effect, Error, Finding, Outcome, Survey, Undone, Verdict};
use serde_json::{Value, json};

/// The systemd unit that repeats `apply` at each boot.
pub(crate) const UNIT/*>TUNE_UNIT*/: &str = "corelog-tune.service";
/// The column headers of the table that `check` prints.
const HEAD/*>FINDING_COLUMNS*/: [&str; 4] = ["SETTING", "NOW", "PROPOSED", "WHY"];

/// Formats a table of the settings that deviate, followed by the manual steps.
pub(crate) fn deviations/*>deviations_text*/(findings: &[Finding]) -> String {
    let deviating = findings.iter().filter(|finding| finding.verdict.deviates());
    match deviating.map(cells).collect::<Vec<_>>() {
        rows if rows.is_empty() => "nothing deviates\n".to_owned(),
        rows => table(&HEAD, &rows) + &by_hand(findings),
    }
}

/// Formats a table of all settings with status and id, followed by the manual steps.
pub(crate) fn all_settings/*>all_settings_text*/(findings: &[Finding]) -> String {
    let row = |finding: &Finding| {
        let more = vec![finding.verdict.word().to_owned(), finding.setting.id.clone()];
        [cells(finding), more].concat()
    };
    let rows: Vec<_> = findings.iter().map(row).collect();
    table(&[&HEAD[..], &["STATUS", "ID"]].concat(), &rows) + &by_hand(findings)
}

/// Names the data directory and the inspected disks. A wrong data directory would otherwise go
/// unnoticed.
pub(crate) fn place/*>data_location_text*/(broker: &Broker, survey: &Survey) -> String {
    let disks = if survey.disks.is_empty() {
        "no disk that this host shows".to_owned()
    } else {
        survey.disks.join(", ")
    };
    format!(
        "\nThe data directory is {}, on {disks}.\n",
        broker.data.display()
    )
}

/// Formats one paragraph per setting for `tune explain`.
pub(crate) fn explanations/*>explanations_text*/(findings: &[Finding]) -> String {
    let explain = |finding: &Finding| {
        let setting = finding.setting;
        let status = match &finding.verdict {
            Verdict::Good => "ok".to_owned(),
            Verdict::Change(_) => format!("deviates: corelog tune apply {}", setting.id),
            Verdict::Manual(how) => format!("deviates, and apply can't change it: {how}"),
            Verdict::Note => "nothing to do".to_owned(),
            Verdict::Unknown => "this kernel, container or virtual machine doesn't show it".into(),
        };
        let reboot = if setting.survives_reboot {
            "survives".to_owned()
        } else {
            format!("doesn't survive, unless {UNIT} is enabled")
        };
        let lines = [
            ("id", setting.id.as_str()),
            ("now", cell(finding.now.as_deref())),
            ("proposed", cell(finding.proposal())),
            ("status", &status),
            ("why", &setting.detail),
            ("risk", &setting.risk),
            ("reboot", &reboot),
        ];
        let lines = lines.map(|(name, value)| format!("  {name:9} {value}\n"));
        format!("{}\n{}", finding.name, lines.concat())
    };
    findings.iter().map(explain).collect::<Vec<_>>().join("\n")
}

/// Formats the changes that `apply` has made, the manual steps, and how to undo the changes.
pub(crate) fn applied/*>applied_text*/(applied: &Applied, applies_at_boot: bool) -> String {
    let text = if applied.outcomes.is_empty() {
        "nothing to change\n".to_owned()
    } else {
        outcomes(&applied.outcomes)
    };
    let text = text + &by_hand(&applied.by_hand);
    if applied
        .outcomes
        .iter()
        .all(|outcome| outcome.effect != Effect::Changed)
    {
        return text;
    }
    let reboot_note = if applies_at_boot {
        format!("{UNIT} applies the settings again at each boot.")
    } else {
        "So does a reboot, unless you run 'systemctl enable corelog-tune'.".to_owned()
    };
    format!("{text}\n'corelog tune undo' takes the changes back. {reboot_note}\n")
}

/// Formats the values that `undo` has restored, and warns if the next boot changes them again.
pub(crate) fn undone/*>undone_text*/(undone: &Undone, applies_at_boot: bool) -> String {
    let text = if !undone.outcomes.is_empty() {
        outcomes(&undone.outcomes)
    } else if undone.has_rebooted {
        "nothing to undo: a reboot has taken it back\n".to_owned()
    } else {
        "nothing to undo\n".to_owned()
    };
    if applies_at_boot {
        text + "\nThe next boot applies the settings again, unless you run 'systemctl disable corelog-tune'.\n"
    } else {
        text
    }
}

/// Formats a table of p50 and p90 latencies. Empty if nothing was measured.
pub(crate) fn latencies/*>latencies_text*/(before: &[Latency], after: &[Latency]) -> String {
    let format_us = |value: Option<f64>| value.map_or("-".to_owned(), |us| format!("{us:.1}"));
    let row = |(index, latency): (usize, &Latency)| {
        let both = [latency].into_iter().chain(after.get(index));
        let percentiles = both.flat_map(|latency| [latency.time_us.p50, latency.time_us.p90].map(format_us));
        [latency.what.to_owned()].into_iter().chain(percentiles).collect()
    };
    let rows: Vec<Vec<String>> = before.iter().enumerate().map(row).collect();
    let columns: &[&str] = match (before, after) {
        ([], _) => return String::new(),
        (_, []) => &["LATENCY", "P50 US", "P90 US"],
        _ => &[
            "LATENCY",
            "P50 US BEFORE",
            "P90 US BEFORE",
            "P50 US AFTER",
            "P90 US AFTER",
        ],
    };
    format!("\n{}", table(columns, &rows))
}

/// Formats the result of `check` or `explain` as JSON.
pub(crate) fn survey_json(broker: &Broker, survey: &Survey) -> Value {
    json!({
        "data": broker.data.display().to_string(),
        "disks": survey.disks,
        "settings": survey.findings.iter().map(finding_json).collect::<Value>(),
    })
}

/// Formats the result of `apply` as JSON.
pub(crate) fn applied_json(applied: &Applied) -> Value {
    json!({
        "changes": applied.outcomes.iter().map(outcome_json).collect::<Value>(),
        "by_hand": applied.by_hand.iter().map(finding_json).collect::<Value>(),
    })
}

/// Formats the result of `undo` as JSON.
pub(crate) fn undone_json(undone: &Undone) -> Value {
    json!({
        "changes": undone.outcomes.iter().map(outcome_json).collect::<Value>(),
        "rebooted": undone.has_rebooted,
    })
}

/// Fails if a setting deviates. `forbidden` is the reason why this process may not change the host,
/// if there is one.
pub(crate) fn verdict/*>check_no_deviations*/(findings: &[Finding], forbidden: Option<Error>) -> Result<(), Failure> {
    let deviating = findings.iter().filter(|finding| finding.verdict.deviates());
    let (manual, automatic): (Vec<_>, Vec<_>) =
        deviating.partition(|finding| finding.verdict.by_hand().is_some());
    let message = match manual.len() + automatic.len() {
        0 => return Ok(()),
        1 => "1 setting deviates".to_owned(),
        count => format!("{count} settings deviate"),
    };
    let apply = match (automatic.len(), forbidden) {
        (0, _) => String::new(),
        (count, None) => format!("'corelog tune apply' changes {count}. "),
        (count, Some(reason)) => format!("'corelog tune apply' would change {count}, but {reason}. "),
    };
    Err(Failure {
        hint: Some(apply + "'corelog tune explain' says what each change risks."),
        ..Failure::refused(message)
    })
}

/// Fails if the kernel has rejected a value. The exit code shows whether others were changed.
pub(crate) fn failures/*>check_no_failures*/(outcomes: &[Outcome]) -> Result<(), Failure> {
    let failed = outcomes
        .iter()
        .filter(|outcome| matches!(outcome.effect, Effect::Failed(_)));
    let failure = match failed.count() {
        0 => return Ok(()),
        count => Failure::refused(format!(
            "{} could not be changed",
            counted(count, "setting")
        )),
    };
    if outcomes.iter().any(|outcome| outcome.effect == Effect::Changed) {
        Err(Failure {
            code: EXIT_PARTIAL,
            ..failure
        })
    } else {
        Err(failure)
    }
}

/// Returns the value for a table cell, or `-` if there is none.
fn cell/*>or_dash*/(value: Option<&str>) -> &str {
    value.unwrap_or("-")
}

/// Returns the cells of one setting, in the order of [`HEAD`].
fn cells/*>finding_row*/(finding: &Finding) -> Vec<String> {
    let cells = [
        &finding.name,
        cell(finding.now.as_deref()),
        cell(finding.proposal()),
        &finding.setting.why,
    ];
    cells.map(str::to_owned).into()
}

/// Lists the changes that the operator must make by hand. Empty if there are none.
fn by_hand/*>manual_steps_text*/(findings: &[Finding]) -> String {
    let line = |finding: &Finding| Some(format!("  {}: {}\n", finding.name, finding.verdict.by_hand()?));
    match findings.iter().filter_map(line).collect::<String>() {
        lines if lines.is_empty() => lines,
        lines => format!("\nTo do by hand:\n{lines}"),
    }
}

/// Formats a table of attempted changes, each with its old value, new value and result.
fn outcomes/*>outcomes_table*/(outcomes: &[Outcome]) -> String {
    let row = |outcome: &Outcome| {
        let result = match outcome.effect.reason() {
            Some(reason) => format!("{}: {reason}", outcome.effect.word()),
            None => outcome.effect.word().to_owned(),
        };
        vec![
            outcome.name.clone(),
            outcome.before.clone(),
            outcome.after.clone(),
            result,
        ]
    };
    let rows: Vec<_> = outcomes.iter().map(row).collect();
    table(&["SETTING", "BEFORE", "NOW", "RESULT"], &rows)
}

/// Formats one host setting and its status as JSON.
fn finding_json(finding: &Finding) -> Value {
    json!({
        "id": finding.setting.id,
        "name": finding.name,
        "status": finding.verdict.word(),
        "now": finding.now,
        "proposed": finding.proposal(),
        "why": finding.setting.why,
        "detail": finding.setting.detail,
        "risk": finding.setting.risk,
        "survives_reboot": finding.setting.survives_reboot,
        "by_hand": finding.verdict.by_hand(),
    })
}

/// Formats one attempted change as JSON.
fn outcome_json(outcome: &Outcome) -> Value {
    json!({
        "id": outcome.id,
        "name": outcome.name,
        "before": outcome.before,
        "now": outcome.after,
        "result": outcome.effect.word(),
        "reason": outcome.effect.reason(),
    })
}
