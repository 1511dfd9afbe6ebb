//! The fields of `/config`: which ones this registry applies, and from which scope each comes.

use corelog_schema::{GLOBAL_CONTEXT, context_of};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::checker::shorten;
use crate::error::{RefusalCode, Result};
use crate::metadata::Metadata;
use crate::records::SettingKind;
use crate::rules::RuleSet;
use crate::scalars::{Parsed, Text};
use crate::state::RegistryState;

/// The field that makes a subject stand for another one. No scope inherits it.
pub(crate) const ALIAS: &str = "alias";
/// The fields with the metadata and the rules that lie below, and above, those of a new version.
pub(crate) const DEFAULT_CONTRACT: [&str; 2] = ["defaultMetadata", "defaultRuleSet"];
pub(crate) const OVERRIDE_CONTRACT: [&str; 2] = ["overrideMetadata", "overrideRuleSet"];

/// Confluent's fields beside the level.
const FIELDS: [(&str, FieldKind); 13] = [
    // Schemas are always compared by their normal forms, so this one is only stored.
    ("normalize", FieldKind::Flag),
    (ALIAS, FieldKind::Name),
    ("compatibilityGroup", FieldKind::Name),
    (DEFAULT_CONTRACT[0], FieldKind::Metadata),
    (OVERRIDE_CONTRACT[0], FieldKind::Metadata),
    (DEFAULT_CONTRACT[1], FieldKind::Rules),
    (OVERRIDE_CONTRACT[1], FieldKind::Rules),
    ("validateFields", FieldKind::Fixed { value: "false", laxer: None }),
    ("validateRules", FieldKind::Fixed { value: "false", laxer: None }),
    ("validateNewSchemas", FieldKind::Fixed { value: "true", laxer: Some("false") }),
    ("compatibilityPolicy", FieldKind::Fixed { value: "STRICT", laxer: Some("LENIENT") }),
    ("provenanceAlgorithm", FieldKind::Fixed { value: "DISABLED", laxer: None }),
    ("aliasForDeks", FieldKind::Foreign),
];

/// The values that a field takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldKind {
    Flag,
    Name,
    Metadata,
    Rules,
    /// This registry always behaves as `value` demands. A moved `laxer` value would only allow more
    /// versions. Any other demands a check that is missing here.
    Fixed {
        value: &'static str,
        laxer: Option<&'static str>,
    },
    /// It concerns a service that this registry doesn't have.
    Foreign,
}

/// Returns the value to store for a field of a PUT. Null removes the field.
///
/// # Errors
/// If the value is malformed, or would have no effect.
pub(crate) fn parse_field(name: &str, given: &Value) -> Result<Value> {
    if given.is_null() || *given == "" {
        return Ok(Value::Null);
    }
    let refuse = |reason: String| RefusalCode::InvalidLevel.because(shorten(&reason));
    let malformed = |error| refuse(format!("the setting {name:?} is malformed: {error}"));

    match kind_of(name) {
        Some(FieldKind::Flag) => Ok(json!(Parsed::<bool>::deserialize(given).map_err(malformed)?)),
        Some(FieldKind::Name) => Ok(json!(Text::deserialize(given).map_err(malformed)?)),
        Some(FieldKind::Metadata) => Ok(json!(Metadata::deserialize(given).map_err(malformed)?)),
        Some(FieldKind::Rules) => {
            let rules = RuleSet::deserialize(given).map_err(malformed)?;
            rules.validate()?;
            Ok(json!(rules))
        }
        Some(FieldKind::Fixed { value, .. }) if is_spelling_of(given, value) => {
            Ok(value.parse().map_or_else(|_| value.into(), Value::Bool))
        }
        Some(FieldKind::Fixed { value, .. }) => {
            Err(refuse(format!("this registry supports only {value} as the setting {name:?}")))
        }
        None if *given == false => Ok(Value::Null),
        Some(FieldKind::Foreign) | None => {
            Err(refuse(format!("this registry has no setting {name:?}")))
        }
    }
}

/// Returns whether a field changes which versions a request finds or adds.
pub(crate) fn shapes_versions(name: &str) -> bool {
    matches!(kind_of(name), Some(FieldKind::Name | FieldKind::Metadata | FieldKind::Rules))
}

/// Returns the scopes whose settings apply to `scope`, with the narrowest first.
pub(crate) fn enclosing_scopes(scope: &str) -> [&str; 3] {
    [scope, context_of(scope), GLOBAL_CONTEXT]
}

/// Returns a field that is set for exactly this scope.
pub(crate) fn own_field<'a>(
    state: &'a RegistryState,
    scope: &str,
    name: &str,
) -> Option<&'a Value> {
    let value = state.setting(SettingKind::Config, scope)?.get(name)?;
    (!value.is_null() && *value != "").then_some(value)
}

/// Returns a field from the narrowest scope that has it.
pub(crate) fn inherited_field<'a>(
    state: &'a RegistryState,
    scope: &str,
    name: &str,
) -> Option<&'a Value> {
    let scope_count = if name == ALIAS { 1 } else { usize::MAX };
    let mut scopes = enclosing_scopes(scope).into_iter().take(scope_count);
    scopes.find_map(|scope| own_field(state, scope, name))
}

/// Returns all fields for which `find` has a value.
pub(crate) fn collect_fields<'a>(find: impl Fn(&str) -> Option<&'a Value>) -> Map<String, Value> {
    FIELDS.iter().filter_map(|(name, _)| Some(((*name).to_owned(), find(name)?.clone()))).collect()
}

/// Fails if a subject has a moved setting that demands a check which this registry lacks.
pub(crate) fn check_settings_apply(state: &RegistryState, subject: &str) -> Result<()> {
    for (name, kind) in FIELDS {
        if let FieldKind::Fixed { value, laxer } = kind
            && let Some(stored) = inherited_field(state, subject, name)
            && !laxer.into_iter().chain([value]).any(|known| is_spelling_of(stored, known))
        {
            return Err(RefusalCode::NotPermitted.because(format!(
                "'{subject}' takes no new versions, because this registry can't apply its setting \
                 {name}={stored}: set it to {value} with PUT /config/SUBJECT, or remove it where \
                 it is set"
            )));
        }
    }
    Ok(())
}

fn kind_of(name: &str) -> Option<FieldKind> {
    FIELDS.iter().find(|(known, _)| *known == name).map(|(_, kind)| *kind)
}

fn is_spelling_of(given: &Value, value: &str) -> bool {
    Text::from_value(given).is_some_and(|text| text.0.eq_ignore_ascii_case(value))
}
