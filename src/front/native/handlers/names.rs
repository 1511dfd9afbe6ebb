//! Validates the names and ids in requests to coordinators.
//!
//! Coordinators store them in Kafka's formats, and return them to Kafka's clients. An archive can
//! hold longer strings than those formats, so each name is checked here first.

use corelog_coordinator::groups::Membership;
use corelog_coordinator::transactions::Protocol;
use corelog_wire::kafka::{ErrorCode, STRING_BYTES_MAX};
use corelog_wire::native::groups::ArchivedMember;
use corelog_wire::native::transactions::ArchivedProducer;

use crate::operation::Fault;
use crate::operation::transactions::{Transaction, producer};

/// The error for a name or an id that exceeds the length limit of Kafka's strings.
pub(super) struct TooLong/*>NameTooLong*/;

/// Returns `text` if it is short enough for a string of Kafka's protocol.
pub(super) fn name/*>validate_name*/(text: &str) -> Result<&str, TooLong> {
    (text.len() <= STRING_BYTES_MAX)
        .then_some(text)
        .ok_or(TooLong)
}

/// Returns a member's group id and its identity in that group, after checking the lengths of the
/// names.
pub(super) fn member/*>decode_member*/(member: &ArchivedMember) -> Result<(&str, Membership), TooLong> {
    let instance = member.instance.as_ref().map(|id| name(id.as_str()));
    let membership = Membership {
        generation: member.epoch.to_native(),
        member: name(&member.id)?.to_owned(),
        instance: instance.transpose()?.map(str::to_owned),
    };
    Ok((name(&member.group)?, membership))
}

/// Builds the reference to a producer's transaction, after checking the length of the transactional
/// id.
pub(super) fn transaction/*>decode_transaction*/<'a>(
    id: &'a str,
    archived: &ArchivedProducer,
) -> Result<Transaction<'a>, TooLong> {
    Ok(Transaction {
        id: name(id)?,
        producer: producer(archived.id.to_native(), archived.epoch.to_native()),
        protocol: Protocol::Epochs,
    })
}

impl From<TooLong> for ErrorCode {
    fn from(_: TooLong) -> Self {
        ErrorCode::INVALID_REQUEST
    }
}

impl From<TooLong> for Fault {
    fn from(error: TooLong) -> Self {
        let message = format!("an id or a name may have at most {STRING_BYTES_MAX} bytes");
        Fault::new(error.into(), message)
    }
}
