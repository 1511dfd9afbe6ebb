//! Reads and changes `/config` and `/mode`. Each is set for a subject, a context or all contexts,
//! and the narrowest one applies. `config` has the fields beside the compatibility level.

use corelog_schema::{GLOBAL_CONTEXT, context_of};
use serde_json::{Map, Value};

use crate::config::{
    ALIAS, collect_fields, enclosing_scopes, inherited_field, own_field, parse_field,
    shapes_versions,
};
use crate::error::{RefusalCode, RegistryError, Result};
use crate::names::{check_name, is_context, qualify};
use crate::permissions::Caller;
use crate::records::{NewRecord, RecordKey, SettingKind};
use crate::service::Registry;
use crate::state::{Deleted, RegistryState, fields_bytes};
use crate::writer::Change;

const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];
const MODES: [&str; 3] = [READ_WRITE, "READONLY", IMPORT];
pub(crate) const READ_WRITE: &str = "READWRITE";
pub(crate) const IMPORT: &str = "IMPORT";
/// Confluent's global mode that overrides those of all subjects. It can only be read here.
const READ_ONLY_OVERRIDE: &str = "READONLY_OVERRIDE";
/// The most modes that one batch deletes.
const MODES_PER_BATCH_MAX: usize = 1000;

/// The fields that a PUT sets, by their names in records. Null removes one.
pub(crate) struct SettingChange {
    kind: SettingKind,
    fields: Map<String, Value>,
}

/// Whether a scope's answer includes the settings of the scopes around it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Inherited {
    Hidden,
    Included,
}

impl SettingKind {
    /// Returns the valid values. The first is the default.
    fn values(self) -> &'static [&'static str] {
        match self {
            Self::Config => &LEVELS,
            Self::Mode => &MODES,
        }
    }

    /// Returns the name of the value in records and in responses to GET.
    fn stored_field(self) -> &'static str {
        match self {
            Self::Config => "compatibilityLevel",
            Self::Mode => "mode",
        }
    }

    /// Returns the name of the value in a PUT and in its response.
    fn requested_field(self) -> &'static str {
        match self {
            Self::Config => "compatibility",
            Self::Mode => "mode",
        }
    }

    fn not_set(self, scope: &str) -> RegistryError {
        let (code, name) = match self {
            Self::Config => (RefusalCode::NoConfig, "compatibility level"),
            Self::Mode => (RefusalCode::NoMode, "mode"),
        };
        code.because(format!("Subject '{scope}' has no {name} of its own."))
    }

    /// Parses the body of a PUT.
    pub(crate) fn parse_request(self, mut body: Map<String, Value>) -> Result<SettingChange> {
        let mut fields = Map::new();
        match (self, body.remove(self.requested_field())) {
            (Self::Config, None) => {}
            (Self::Config, Some(Value::Null)) => {
                fields.insert(self.stored_field().into(), Value::Null);
            }
            (_, given) => {
                let value = self.parse_value(&given.unwrap_or_default())?;
                fields.insert(self.stored_field().into(), value.into());
            }
        }

        if self == Self::Config {
            for (name, given) in body {
                let value = parse_field(&name, &given)?;
                fields.entry(name).or_insert(value);
            }
        }
        Ok(SettingChange { kind: self, fields })
    }

    fn parse_value(self, given: &Value) -> Result<&'static str> {
        let given = given.as_str().unwrap_or_default();
        let known = self.values().iter().find(|value| value.eq_ignore_ascii_case(given));

        let code =
            if self == Self::Config { RefusalCode::InvalidLevel } else { RefusalCode::InvalidMode };
        known.copied().ok_or_else(|| {
            let field = self.requested_field();
            code.because(format!("{field:?} must be one of {}", self.values().join(", ")))
        })
    }
}

impl SettingChange {
    fn starts_import(&self) -> bool {
        self.kind == SettingKind::Mode && self.fields.values().any(|mode| *mode == IMPORT)
    }

    /// Returns whether it sets a field that version 0.6 ignores, and that may be large.
    fn shapes_versions(&self) -> bool {
        self.fields.iter().any(|(name, value)| shapes_versions(name) && !value.is_null())
    }

    /// Returns the subject for which it makes `scope` an alias.
    fn alias_target(&self, scope: &str) -> Option<String> {
        Some(qualify(self.fields.get(ALIAS)?.as_str()?, context_of(scope)))
    }

    /// Decides on the change. Its result is the response.
    fn decide(&self, state: &RegistryState, scope: &str) -> Result<Change<Value>> {
        // Another registry's fields stay, for a move back.
        let stored = state.setting(self.kind, scope);
        let mut fields = stored.cloned().unwrap_or_default();
        for (name, value) in &self.fields {
            if value.is_null() {
                fields.remove(name);
            } else {
                fields.insert(name.clone(), value.clone());
            }
        }

        let mut response = collect_fields(|name| fields.get(name));
        if let Some(value) = fields.get(self.kind.stored_field()) {
            response.insert(self.kind.requested_field().into(), value.clone());
        }
        if stored.map_or(fields.is_empty(), |stored| *stored == fields) {
            return Ok(Change::new(Vec::new(), response.into()));
        }

        if self.kind == SettingKind::Config {
            check_not_read_only(state, scope)?;
        }
        if self.alias_target(scope).is_some() {
            check_may_be_alias(state, scope)?;
        }

        let key = RecordKey::Setting(self.kind, scope.to_owned());
        if self.shapes_versions() || stored.is_none() && !scope.is_empty() {
            state.check_room(fields_bytes(&key, &fields))?;
        }
        let record = NewRecord::new(&key, &fields.into());
        Ok(Change::new(vec![record], response.into()))
    }
}

/// Returns the value that is set for exactly this scope.
fn own_value<'a>(state: &'a RegistryState, kind: SettingKind, scope: &str) -> Option<&'a str> {
    state.setting(kind, scope)?.get(kind.stored_field())?.as_str()
}

/// Returns the level or the mode that applies to a subject or a context.
pub(crate) fn effective_value<'a>(
    state: &'a RegistryState,
    kind: SettingKind,
    scope: &str,
) -> &'a str {
    let of_default_context = own_value(state, kind, "").filter(|_| scope != GLOBAL_CONTEXT);
    if of_default_context == Some(READ_ONLY_OVERRIDE) {
        return READ_ONLY_OVERRIDE;
    }

    // At Confluent, the default context's value ends at other contexts. But clusters of version 0.6
    // protect all contexts with it.
    let found = enclosing_scopes(scope).into_iter().find_map(|scope| own_value(state, kind, scope));
    found.or(of_default_context).unwrap_or(kind.values()[0])
}

/// Fails if a subject's mode forbids changes of its versions.
pub(crate) fn check_not_read_only(state: &RegistryState, subject: &str) -> Result<()> {
    match effective_value(state, SettingKind::Mode, subject) {
        READ_WRITE | IMPORT => Ok(()),
        mode => Err(RefusalCode::NotPermitted
            .because(format!("Subject '{subject}' is in the mode {mode}."))),
    }
}

impl Registry {
    /// Serves a GET of a setting.
    pub(crate) async fn get_setting(
        &self,
        caller: &Caller,
        kind: SettingKind,
        scope: &str,
        inherited: Inherited,
    ) -> Result<Value> {
        if !is_context(scope) {
            caller.require_describe(scope)?;
        }

        self.follower()
            .read(|state| {
                if inherited == Inherited::Hidden && !has_setting(state, kind, scope) {
                    return Err(kind.not_set(scope));
                }
                Ok(describe(state, kind, scope, inherited))
            })
            .await
    }

    /// Serves a PUT of a setting. Without `is_forced`, only an empty scope can take IMPORT.
    pub(crate) async fn put_setting(
        &self,
        caller: &Caller,
        scope: &str,
        change: &SettingChange,
        is_forced: bool,
    ) -> Result<Value> {
        caller.require_alter_settings(scope)?;
        check_name(scope)?;
        if change.starts_import() {
            caller.require_alter_cluster()?;
        }
        // An alias leads the deletions of other users to its target.
        if let Some(target) = change.alias_target(scope) {
            caller.require_alter_settings(&target)?;
            check_name(&target)?;
        }
        if (change.shapes_versions() || scope == GLOBAL_CONTEXT) && !caller.is_upgrade_finalized() {
            return Err(RefusalCode::NotPermitted.because(
                "nodes of version 0.6 would ignore this setting: first run `corelog cluster upgrade \
                 finalize`",
            ));
        }

        self.write(Some(caller), |view| {
            let state = view.state;
            let enters_import =
                change.starts_import() && effective_value(state, change.kind, scope) != IMPORT;
            if enters_import && !is_forced && has_versions(state, scope) {
                let message =
                    "IMPORT needs a scope without schemas, or ?force=true (in a command: --force)";
                return Err(RefusalCode::NotPermitted.because(message));
            }
            change.decide(state, scope)
        })
        .await
    }

    /// Serves a DELETE of a setting, and returns what it was.
    pub(crate) async fn delete_setting(
        &self,
        caller: &Caller,
        kind: SettingKind,
        scope: &str,
    ) -> Result<Value> {
        caller.require_alter_settings(scope)?;
        self.write(Some(caller), |view| {
            let state = view.state;
            if !has_setting(state, kind, scope) {
                return Err(RefusalCode::NoSubject.because(kind.not_set(scope).message));
            }
            let previous = describe(state, kind, scope, Inherited::Hidden);
            if state.setting(kind, scope).is_none() {
                return Ok(Change::new(Vec::new(), previous));
            }

            if kind == SettingKind::Config {
                check_not_read_only(state, scope)?;
            }
            Ok(Change::new(state.tombstones(&RecordKey::Setting(kind, scope.to_owned())), previous))
        })
        .await
    }

    /// Deletes the mode of a scope, and for a context also those of its subjects. Returns what the
    /// scope's mode was.
    pub(crate) async fn delete_modes(&self, caller: &Caller, scope: &str) -> Result<Value> {
        let kind = SettingKind::Mode;
        let previous = match self.delete_setting(caller, kind, scope).await {
            Err(error) if error.is_miss() => Map::new().into(),
            previous => previous?,
        };

        let delete_batch = |state: &RegistryState| {
            let subjects = state.scopes_with(kind).filter(|name| context_of(name) == scope);
            let keys = subjects.map(|name| RecordKey::Setting(kind, name.to_owned()));
            let records = keys.take(MODES_PER_BATCH_MAX).flat_map(|key| state.tombstones(&key));
            let records = Vec::from_iter(records);
            let was_empty = records.is_empty();
            Change::new(records, was_empty)
        };
        while !self.write(Some(caller), |view| Ok(delete_batch(view.state))).await? {}
        Ok(previous)
    }
}

/// Returns whether a scope has a setting of its own. The widest scopes have the default.
fn has_setting(state: &RegistryState, kind: SettingKind, scope: &str) -> bool {
    matches!(scope, "" | GLOBAL_CONTEXT) || state.setting(kind, scope).is_some()
}

/// Returns a scope's setting as a GET shows it. The level or the mode is the one that applies.
fn describe(state: &RegistryState, kind: SettingKind, scope: &str, inherited: Inherited) -> Value {
    let mut fields = match (kind, inherited) {
        (SettingKind::Mode, _) => Map::new(),
        (_, Inherited::Hidden) => collect_fields(|name| own_field(state, scope, name)),
        (_, Inherited::Included) => collect_fields(|name| inherited_field(state, scope, name)),
    };

    let own = own_value(state, kind, scope).filter(|_| inherited == Inherited::Hidden);
    let value = own.unwrap_or_else(|| effective_value(state, kind, scope));
    fields.insert(kind.stored_field().into(), value.into());
    fields.into()
}

/// Fails if an alias would make clients fetch another schema in place of a referenced one.
fn check_may_be_alias(state: &RegistryState, subject: &str) -> Result<()> {
    let mut versions = state.versions(subject, Deleted::Included);
    if versions.any(|version| state.referrers(subject, version.number).next().is_some()) {
        let message = format!("Other schemas reference '{subject}', so it can't be an alias.");
        return Err(RefusalCode::Referenced.because(message));
    }
    Ok(())
}

/// Returns whether a subject, a context or the registry has a version that is not deleted.
fn has_versions(state: &RegistryState, scope: &str) -> bool {
    if is_context(scope) {
        let prefix = if scope == GLOBAL_CONTEXT { "" } else { scope };
        return state.versions_from(prefix).any(|(_, version)| !version.is_deleted);
    }
    state.versions(scope, Deleted::Hidden).next().is_some()
}
