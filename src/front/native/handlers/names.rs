//! Validates the names and ids in requests to coordinators.
//!
//! Coordinators store them in Kafka's formats, and return them to Kafka's clients. An archive can
//! hold longer strings than those formats, so each name is checked here first.

use corelog_coordinator::groups::MemberIdentity;
use corelog_coordinator::transactions::TxnProtocol;
use corelog_wire::kafka::{ErrorCode, STRING_BYTES_MAX};
use corelog_wire::native::groups::ArchivedGroupMemberIdentity;
use corelog_wire::native::transactions::ArchivedTxnProducer;

use crate::operation::ApiError;
use crate::operation::transactions::{TransactionRef, producer_from_wire};

/// The error for a name or an id that exceeds the length limit of Kafka's strings.
pub(super) struct NameTooLong;

/// Returns `text` if it is short enough for a string of Kafka's protocol.
pub(super) fn validate_name(text: &str) -> Result<&str, NameTooLong> {
    if text.len() > STRING_BYTES_MAX {
        return Err(NameTooLong);
    }
    Ok(text)
}

/// Returns a member's group id and its identity in that group, after checking the lengths of the
/// names.
pub(super) fn decode_member(
    member: &ArchivedGroupMemberIdentity,
) -> Result<(&str, MemberIdentity), NameTooLong> {
    let instance = match member.instance.as_ref() {
        Some(id) => Some(validate_name(id)?.to_owned()),
        None => None,
    };
    let membership = MemberIdentity {
        generation: member.epoch.to_native(),
        member: validate_name(&member.id)?.to_owned(),
        instance,
    };

    Ok((validate_name(&member.group)?, membership))
}

/// Builds the reference to a producer's transaction, after checking the length of the transactional
/// id.
pub(super) fn decode_transaction<'a>(
    id: &'a str,
    archived: &ArchivedTxnProducer,
) -> Result<TransactionRef<'a>, NameTooLong> {
    Ok(TransactionRef {
        transactional_id: validate_name(id)?,
        producer: producer_from_wire(archived.id.to_native(), archived.epoch.to_native()),
        protocol: TxnProtocol::EpochPerTransaction,
    })
}

impl From<NameTooLong> for ErrorCode {
    fn from(_: NameTooLong) -> Self {
        ErrorCode::INVALID_REQUEST
    }
}

impl From<NameTooLong> for ApiError {
    fn from(error: NameTooLong) -> Self {
        let message = format!("an id or a name may have at most {STRING_BYTES_MAX} bytes");
        ApiError::new(error.into(), message)
    }
}
