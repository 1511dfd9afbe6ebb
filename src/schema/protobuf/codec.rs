//! Converts Protobuf records to and from JSON.
//!
//! A payload begins with the indexes of its message: their count, the index among the file's
//! messages, and then the index on each level of nesting. All are zigzag varints. A count of 0
//! stands for the file's first message. The module `message_order` says which messages count.

use prost_reflect::prost::encoding::{decode_varint, encode_varint};
use prost_reflect::{FileDescriptor, MessageDescriptor};

use super::compile::Compiler;
use super::decode::decode_message;
use super::encode::encode_message;
use super::file::ParsedFile;
use super::message_order::CompilerOrders;
use super::wire::decode_zigzag;
use crate::{DecodeLimits, SchemaError, SchemaSource};

/// The number of messages that an error lists.
const LISTED_MESSAGE_COUNT_MAX: usize = 20;

/// The decoder and encoder of the messages in one file.
pub struct ProtobufCodec {
    file: FileDescriptor,
    compiler_orders: CompilerOrders,
}

impl ProtobufCodec {
    pub(crate) fn new(source: &SchemaSource) -> Result<Self, SchemaError> {
        let parsed = ParsedFile::parse(&source.text)?;
        let compiler = Compiler::new(&parsed, &source.imports)?;
        let file = compiler.compile_for_records(&parsed, &compiler.compile(&parsed.body)?)?;
        Ok(Self { file, compiler_orders: parsed.compiler_orders })
    }

    pub(crate) fn decode(
        &self,
        mut payload: &[u8],
        limits: DecodeLimits,
    ) -> Result<String, SchemaError> {
        let message = self.read_message_indexes(&mut payload).ok_or_else(|| {
            SchemaError::new("the record doesn't begin with the indexes of a message of its schema")
        })?;
        decode_message(&message, payload, limits)
    }

    pub(crate) fn message_name(&self, mut payload: &[u8]) -> Option<String> {
        let message = self.read_message_indexes(&mut payload)?;
        (message != self.file.messages().next()?).then(|| message.full_name().to_owned())
    }

    pub(crate) fn encode(&self, json: &[u8], name: Option<&str>) -> Result<Vec<u8>, SchemaError> {
        let first = self.file.messages().next();
        let first = first.ok_or_else(|| SchemaError::new("the schema declares no message"))?;
        let message = match name {
            Some(name) => self.select_message(name)?,
            None => first,
        };
        Ok([encode_message_indexes(&message), encode_message(&message, json)?].concat())
    }

    fn read_message_indexes(&self, payload: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut read = || usize::try_from(decode_zigzag(decode_varint(payload).ok()?)).ok();
        let count = read()?;
        if count == 0 {
            return self.file.messages().next();
        }

        let mut message = self.file.messages().nth(read()?)?;
        for _ in 1..count {
            message = self.find_nested(&message, read()?)?;
        }
        Some(message)
    }

    fn find_nested(&self, parent: &MessageDescriptor, index: usize) -> Option<MessageDescriptor> {
        let nested = parent.child_messages().nth(index)?;
        if !nested.is_map_entry() {
            return Some(nested);
        }

        // No record is the entry of a map. So the writer has counted as a compiler does.
        let name = self.compiler_orders.get(parent.full_name())?.get(index)?;
        parent.child_messages().find(|nested| nested.name() == name && !nested.is_map_entry())
    }

    /// Returns the message with a full name, or else the only one whose name ends with `name`.
    fn select_message(&self, name: &str) -> Result<MessageDescriptor, SchemaError> {
        let all = self.file.parent_pool().all_messages();
        let all: Vec<_> =
            all.filter(|one| one.parent_file() == self.file && !one.is_map_entry()).collect();

        let in_package = format!("{}.{name}", self.file.package_name());
        for full_name in [name.trim_start_matches('.'), &in_package] {
            if let Some(message) = all.iter().find(|one| one.full_name() == full_name) {
                return Ok(message.clone());
            }
        }

        let suffix = format!(".{name}");
        let matches: Vec<_> =
            all.iter().filter(|one| one.full_name().ends_with(&suffix)).cloned().collect();
        let error = match &matches[..] {
            [message] => return Ok(message.clone()),
            [] => format!("the schema has no message {name:?}; it has {}", list_names(&all)),
            _ => format!("{name:?} is ambiguous; choose one of {}", list_names(&matches)),
        };
        Err(SchemaError(error))
    }
}

fn encode_message_indexes(message: &MessageDescriptor) -> Vec<u8> {
    // A descriptor's path alternates between the number of a field and an index.
    let indexes = message.path().iter().skip(1).step_by(2);
    let indexes: Vec<_> = indexes.map(|index| u64::from(index.cast_unsigned())).collect();
    if indexes == [0] {
        return vec![0];
    }

    // The zigzag form of a number that isn't negative is its double.
    let mut bytes = Vec::new();
    encode_varint(indexes.len() as u64 * 2, &mut bytes);
    indexes.iter().for_each(|index| encode_varint(index * 2, &mut bytes));
    bytes
}

fn list_names(messages: &[MessageDescriptor]) -> String {
    let listed = messages.iter().take(LISTED_MESSAGE_COUNT_MAX);
    let names = listed.map(MessageDescriptor::full_name).collect::<Vec<_>>().join(", ");
    match messages.len().saturating_sub(LISTED_MESSAGE_COUNT_MAX) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}
