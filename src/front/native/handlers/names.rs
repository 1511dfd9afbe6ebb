//! The names in requests for coordinators.
//!
//! Coordinators store them in Kafka's formats and show them to Kafka's clients. An archive can hold longer strings than
//! those formats, so each name passes here first.

use corelog_coordinator::groups::Membership;
use corelog_coordinator::transactions::Protocol;
use corelog_wire::kafka::{ErrorCode, STRING_BYTES_MAX};
use corelog_wire::native::groups::ArchivedMember;
use corelog_wire::native::transactions::ArchivedProducer;

use crate::operation::Fault;
use crate::operation::transactions::{Transaction, producer};

pub(super) struct TooLong;

pub(super) fn name(text: &str) -> Result<&str, TooLong> {
    (text.len() <= STRING_BYTES_MAX)
        .then_some(text)
        .ok_or(TooLong)
}

/// Its group, and who it is there.
pub(super) fn member(member: &ArchivedMember) -> Result<(&str, Membership), TooLong> {
    let instance = member.instance.as_ref().map(|id| name(id.as_str()));
    let membership = Membership {
        generation: member.epoch.to_native(),
        member: name(&member.id)?.to_owned(),
        instance: instance.transpose()?.map(str::to_owned),
    };
    Ok((name(&member.group)?, membership))
}

pub(super) fn transaction<'a>(
    id: &'a str,
    of: &ArchivedProducer,
) -> Result<Transaction<'a>, TooLong> {
    Ok(Transaction {
        id: name(id)?,
        producer: producer(of.id.to_native(), of.epoch.to_native()),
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
        let why = format!("an id or a name may have at most {STRING_BYTES_MAX} bytes");
        Fault::new(error.into(), why)
    }
}
