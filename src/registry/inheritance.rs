//! The contract that a new version gets: its own or else the latest version's, between the
//! defaults and the overrides of the settings.

use crate::config::{DEFAULT_CONTRACT, OVERRIDE_CONTRACT, inherited_field};
use crate::contract::{Contract, ContractPart};
use crate::error::{RefusalCode, Result};
use crate::schema::SchemaContent;
use crate::state::{Deleted, RegistryState, Version};

/// Returns the contract of a new version of `subject`. A part that `content` lacks comes from the
/// latest version. Otherwise clients would stop encrypting fields.
///
/// # Errors
/// If a stored part is malformed.
pub(crate) fn new_contract(
    state: &RegistryState,
    subject: &str,
    content: &SchemaContent,
) -> Result<Contract> {
    let latest = state.versions(subject, Deleted::Hidden).next_back();
    let latest = latest.map_or(content, |latest| &latest.schema.content);
    let source_of = |own: &ContractPart| if own.is_absent() { latest } else { content };

    let metadata = &source_of(&content.metadata).metadata;
    let rule_set = &source_of(&content.rule_set).rule_set;
    let specific = Contract::parse(metadata, rule_set).map_err(|_| {
        RefusalCode::NotPermitted.because(format!(
            "the latest version of '{subject}' has a malformed metadata or ruleSet, which a new one \
             would inherit: send both with the schema, or {{}} for none"
        ))
    })?;

    let mut contract = configured_contract(state, subject, DEFAULT_CONTRACT)?;
    contract.overlay(specific);
    contract.overlay(configured_contract(state, subject, OVERRIDE_CONTRACT)?);
    Ok(contract)
}

/// Returns whether the settings add anything to the contracts of a subject's new versions.
pub(crate) fn has_configured_contract(state: &RegistryState, subject: &str) -> bool {
    let mut fields = DEFAULT_CONTRACT.into_iter().chain(OVERRIDE_CONTRACT);
    fields.any(|field| inherited_field(state, subject, field).is_some())
}

/// Returns the test for the versions that a new one must be compatible with. With the setting
/// `compatibilityGroup`, they are those that agree with it in the property of that name.
///
/// # Errors
/// Those of [`new_contract`].
pub(crate) fn compatibility_group<'a>(
    state: &'a RegistryState,
    subject: &str,
    content: &SchemaContent,
) -> Result<impl Fn(&Version) -> bool + use<'a>> {
    let property = inherited_field(state, subject, "compatibilityGroup").and_then(|v| v.as_str());
    let own = new_contract(state, subject, content)?.metadata.unwrap_or_default();

    Ok(move |version: &Version| {
        property.is_none_or(|name| {
            let stored = version.schema.content.parsed_metadata().unwrap_or_default();
            stored.property(name) == own.property(name)
        })
    })
}

/// Returns the contract in two fields of the settings, for the metadata and for the rules.
fn configured_contract(
    state: &RegistryState,
    subject: &str,
    fields: [&str; 2],
) -> Result<Contract> {
    let [metadata, rule_set] = fields.map(|field| {
        inherited_field(state, subject, field).map(ContractPart::new).unwrap_or_default()
    });
    Contract::parse(&metadata, &rule_set).map_err(|_| {
        RefusalCode::NotPermitted.because(format!(
            "'{subject}' takes no new versions, because its setting {} is malformed: replace it \
             with PUT /config",
            fields.join(" or ")
        ))
    })
}
