//! What `corelog tune` prints, as text and as JSON, and how it ends.

use corelog_cli::{EXIT_PARTIAL, Failure, Latency, counted, table};
use corelog_tune::{Applied, Broker, Effect, Error, Finding, Outcome, Survey, Undone, Verdict};
use serde_json::{Value, json};

/// It repeats `apply` at each boot.
pub(crate) const UNIT: &str = "corelog-tune.service";
const HEAD: [&str; 4] = ["SETTING", "NOW", "PROPOSED", "WHY"];

pub(crate) fn deviations(findings: &[Finding]) -> String {
    let deviating = findings.iter().filter(|one| one.verdict.deviates());
    match deviating.map(cells).collect::<Vec<_>>() {
        rows if rows.is_empty() => "nothing deviates\n".to_owned(),
        rows => table(&HEAD, &rows) + &by_hand(findings),
    }
}

pub(crate) fn all_settings(findings: &[Finding]) -> String {
    let row = |one: &Finding| {
        let more = vec![one.verdict.word().to_owned(), one.setting.id.clone()];
        [cells(one), more].concat()
    };
    let rows: Vec<_> = findings.iter().map(row).collect();
    table(&[&HEAD[..], &["STATUS", "ID"]].concat(), &rows) + &by_hand(findings)
}

/// Which disks were looked at: a wrong data directory would otherwise go unnoticed.
pub(crate) fn place(broker: &Broker, survey: &Survey) -> String {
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

pub(crate) fn explanations(findings: &[Finding]) -> String {
    let explain = |one: &Finding| {
        let setting = one.setting;
        let status = match &one.verdict {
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
            ("now", cell(one.now.as_deref())),
            ("proposed", cell(one.proposal())),
            ("status", &status),
            ("why", &setting.detail),
            ("risk", &setting.risk),
            ("reboot", &reboot),
        ];
        let lines = lines.map(|(name, value)| format!("  {name:9} {value}\n"));
        format!("{}\n{}", one.name, lines.concat())
    };
    findings.iter().map(explain).collect::<Vec<_>>().join("\n")
}

pub(crate) fn applied(applied: &Applied, is_at_boot: bool) -> String {
    let text = if applied.outcomes.is_empty() {
        "nothing to change\n".to_owned()
    } else {
        outcomes(&applied.outcomes)
    };
    let text = text + &by_hand(&applied.by_hand);
    if applied
        .outcomes
        .iter()
        .all(|one| one.effect != Effect::Changed)
    {
        return text;
    }
    let lasting = if is_at_boot {
        format!("{UNIT} applies the settings again at each boot.")
    } else {
        "So does a reboot, unless you run 'systemctl enable corelog-tune'.".to_owned()
    };
    format!("{text}\n'corelog tune undo' takes the changes back. {lasting}\n")
}

pub(crate) fn undone(undone: &Undone, is_at_boot: bool) -> String {
    let text = match undone.outcomes.is_empty() {
        true if undone.has_rebooted => "nothing to undo: a reboot has taken it back\n".to_owned(),
        true => "nothing to undo\n".to_owned(),
        false => outcomes(&undone.outcomes),
    };
    if is_at_boot {
        text + "\nThe next boot applies the settings again, unless you run 'systemctl disable corelog-tune'.\n"
    } else {
        text
    }
}

/// Empty if nothing was measured.
pub(crate) fn latencies(before: &[Latency], after: &[Latency]) -> String {
    let figure = |value: Option<f64>| value.map_or("-".to_owned(), |us| format!("{us:.1}"));
    let row = |(index, line): (usize, &Latency)| {
        let both = [line].into_iter().chain(after.get(index));
        let figures = both.flat_map(|line| [line.time_us.p50, line.time_us.p90].map(figure));
        [line.what.to_owned()].into_iter().chain(figures).collect()
    };
    let rows: Vec<Vec<String>> = before.iter().enumerate().map(row).collect();
    let head: &[&str] = match (before, after) {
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
    format!("\n{}", table(head, &rows))
}

pub(crate) fn survey_json(broker: &Broker, survey: &Survey) -> Value {
    json!({
        "data": broker.data.display().to_string(),
        "disks": survey.disks,
        "settings": survey.findings.iter().map(finding_json).collect::<Value>(),
    })
}

pub(crate) fn applied_json(applied: &Applied) -> Value {
    json!({
        "changes": applied.outcomes.iter().map(outcome_json).collect::<Value>(),
        "by_hand": applied.by_hand.iter().map(finding_json).collect::<Value>(),
    })
}

pub(crate) fn undone_json(undone: &Undone) -> Value {
    json!({
        "changes": undone.outcomes.iter().map(outcome_json).collect::<Value>(),
        "rebooted": undone.has_rebooted,
    })
}

/// Fails if a setting deviates. `forbidden` is why this process could not apply anything.
pub(crate) fn verdict(findings: &[Finding], forbidden: Option<Error>) -> Result<(), Failure> {
    let deviating = findings.iter().filter(|one| one.verdict.deviates());
    let (manual, automatic): (Vec<_>, Vec<_>) =
        deviating.partition(|one| one.verdict.by_hand().is_some());
    let message = match manual.len() + automatic.len() {
        0 => return Ok(()),
        1 => "1 setting deviates".to_owned(),
        count => format!("{count} settings deviate"),
    };
    let apply = match (automatic.len(), forbidden) {
        (0, _) => String::new(),
        (count, None) => format!("'corelog tune apply' changes {count}. "),
        (count, Some(why)) => format!("'corelog tune apply' would change {count}, but {why}. "),
    };
    Err(Failure {
        hint: Some(apply + "'corelog tune explain' says what each change risks."),
        ..Failure::refused(message)
    })
}

/// Fails if the kernel has refused a value.
pub(crate) fn failures(outcomes: &[Outcome]) -> Result<(), Failure> {
    let failed = outcomes
        .iter()
        .filter(|one| matches!(one.effect, Effect::Failed(_)));
    let failure = match failed.count() {
        0 => return Ok(()),
        count => Failure::refused(format!(
            "{} could not be changed",
            counted(count, "setting")
        )),
    };
    if outcomes.iter().any(|one| one.effect == Effect::Changed) {
        Err(Failure {
            code: EXIT_PARTIAL,
            ..failure
        })
    } else {
        Err(failure)
    }
}

fn cell(value: Option<&str>) -> &str {
    value.unwrap_or("-")
}

fn cells(one: &Finding) -> Vec<String> {
    let cells = [
        &one.name,
        cell(one.now.as_deref()),
        cell(one.proposal()),
        &one.setting.why,
    ];
    cells.map(str::to_owned).into()
}

fn by_hand(findings: &[Finding]) -> String {
    let line = |one: &Finding| Some(format!("  {}: {}\n", one.name, one.verdict.by_hand()?));
    match findings.iter().filter_map(line).collect::<String>() {
        lines if lines.is_empty() => lines,
        lines => format!("\nTo do by hand:\n{lines}"),
    }
}

fn outcomes(outcomes: &[Outcome]) -> String {
    let row = |one: &Outcome| {
        let result = match one.effect.reason() {
            Some(why) => format!("{}: {why}", one.effect.word()),
            None => one.effect.word().to_owned(),
        };
        vec![
            one.name.clone(),
            one.before.clone(),
            one.after.clone(),
            result,
        ]
    };
    let rows: Vec<_> = outcomes.iter().map(row).collect();
    table(&["SETTING", "BEFORE", "NOW", "RESULT"], &rows)
}

fn finding_json(one: &Finding) -> Value {
    json!({
        "id": one.setting.id,
        "name": one.name,
        "status": one.verdict.word(),
        "now": one.now,
        "proposed": one.proposal(),
        "why": one.setting.why,
        "detail": one.setting.detail,
        "risk": one.setting.risk,
        "survives_reboot": one.setting.survives_reboot,
        "by_hand": one.verdict.by_hand(),
    })
}

fn outcome_json(one: &Outcome) -> Value {
    json!({
        "id": one.id,
        "name": one.name,
        "before": one.before,
        "now": one.after,
        "result": one.effect.word(),
        "reason": one.effect.reason(),
    })
}
