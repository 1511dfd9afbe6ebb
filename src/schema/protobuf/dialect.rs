//! The versions of Protobuf's language. `prost-reflect` knows no editions, and has old rules for
//! proto3. A file that it would refuse for that is compiled as proto2.

use std::collections::HashSet;

use prost_reflect::prost::encoding::{string, uint64};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage};

use crate::SchemaError;

/// The field of a file's descriptor with its syntax.
pub(super) const SYNTAX_FIELD: u32 = 12;
/// The field of a file's descriptor with the number of its edition.
pub(super) const EDITION_FIELD: u32 = 14;

/// The rules by which a file is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Proto2,
    Proto3,
    /// Proto3 with fields whose names differ only in case or underscores, or with an enum that
    /// doesn't begin with 0.
    LaxProto3,
    /// An edition, by its number in descriptors.
    Edition(u64),
}

impl Dialect {
    /// Returns the dialect of a file. `edition` is the value of its [`EDITION_FIELD`].
    pub(super) fn of(
        file: &FileDescriptorProto,
        edition: Option<u64>,
    ) -> Result<Self, SchemaError> {
        match (file.syntax.as_deref(), edition) {
            (None | Some("proto2"), _) => Ok(Self::Proto2),
            (Some("proto3"), _) if is_lax(&file.message_type, &file.enum_type) => {
                Ok(Self::LaxProto3)
            }
            (Some("proto3"), _) => Ok(Self::Proto3),
            (Some("editions"), Some(edition)) => Ok(Self::Edition(edition)),
            _ => Err(SchemaError::new("the syntax must be proto2 or proto3, or name its edition")),
        }
    }

    /// Returns whether source spells the file as proto3. An edition is spelled as proto2, with its
    /// features as options.
    pub(super) fn is_proto3(self) -> bool {
        matches!(self, Self::Proto3 | Self::LaxProto3)
    }

    /// Returns whether the file's syntax is hidden from `prost-reflect`.
    pub(super) fn is_hidden(self) -> bool {
        matches!(self, Self::LaxProto3 | Self::Edition(_))
    }

    /// Returns the encoded fields that give a compiled descriptor its hidden syntax back.
    pub(super) fn encode_hidden_syntax(self) -> Vec<u8> {
        let mut fields = Vec::new();
        match self {
            Self::Proto2 | Self::Proto3 => {}
            Self::LaxProto3 => string::encode(SYNTAX_FIELD, &"proto3".to_owned(), &mut fields),
            Self::Edition(edition) => {
                string::encode(SYNTAX_FIELD, &"editions".to_owned(), &mut fields);
                uint64::encode(EDITION_FIELD, &edition, &mut fields);
            }
        }
        fields
    }
}

fn is_lax(messages: &[DescriptorProto], enums: &[EnumDescriptorProto]) -> bool {
    let has_similar_names = |message: &DescriptorProto| {
        let mut seen = HashSet::new();
        let mut names = message.field.iter().map(|field| field.name().replace('_', ""));
        names.any(|name| !seen.insert(name.to_ascii_lowercase()))
    };

    enums.iter().filter_map(|enumeration| enumeration.value.first()).any(|one| one.number() != 0)
        || messages.iter().any(has_similar_names)
        || messages.iter().any(|message| is_lax(&message.nested_type, &message.enum_type))
}

/// Returns a file whose fields say in proto2's terms what their features and their dialect mean:
/// which are required, which are packed, and which are encoded as groups.
pub(super) fn apply_features(file: &FileDescriptor, dialect: Dialect) -> FileDescriptorProto {
    let defaults = FileFeatures { options: file.options(), is_packed: dialect != Dialect::Proto2 };
    let mut proto = file.file_descriptor_proto().clone();

    for (extension, field) in file.extensions().zip(&mut proto.extension) {
        defaults.apply_to_field(field, &extension.options());
    }
    for (message, nested) in file.messages().zip(&mut proto.message_type) {
        defaults.apply_to_message(nested, &message);
    }
    proto
}

/// The features that a field has unless it sets its own. Messages can't set these three.
struct FileFeatures {
    options: DynamicMessage,
    /// Whether lists of numbers are packed if no option says so.
    is_packed: bool,
}

impl FileFeatures {
    fn apply_to_message(&self, proto: &mut DescriptorProto, message: &MessageDescriptor) {
        // No feature changes the encoding of a map.
        if message.is_map_entry() {
            return;
        }

        for field in &mut proto.field {
            if let Some(compiled) = message.get_field_by_name(field.name())
                && !compiled.is_map()
            {
                self.apply_to_field(field, &compiled.options());
            }
        }
        for (extension, field) in message.child_extensions().zip(&mut proto.extension) {
            self.apply_to_field(field, &extension.options());
        }
        for (child, nested) in message.child_messages().zip(&mut proto.nested_type) {
            self.apply_to_message(nested, &child);
        }
    }

    fn apply_to_field(&self, field: &mut FieldDescriptorProto, options: &DynamicMessage) {
        let feature = |name| read_feature(options, name).or(read_feature(&self.options, name));

        if field.label() == Label::Optional
            && feature("field_presence").as_deref() == Some("LEGACY_REQUIRED")
        {
            field.set_label(Label::Required);
        }
        if field.r#type() == Type::Message
            && feature("message_encoding").as_deref() == Some("DELIMITED")
        {
            field.set_type(Type::Group);
        }
        if field.label() == Label::Repeated {
            let encoding = feature("repeated_field_encoding");
            let is_packed = encoding.map_or(self.is_packed, |encoding| encoding == "PACKED");
            field.options.get_or_insert_default().packed.get_or_insert(is_packed);
        }
    }
}

/// Returns the name of the value that a declaration's options give to a feature, if they give one.
fn read_feature(options: &DynamicMessage, name: &str) -> Option<String> {
    let features = options.get_field_by_name("features")?;
    let features = features.as_message()?;
    let field = features.descriptor().get_field_by_name(name)?;
    if !features.has_field(&field) {
        return None;
    }

    let number = features.get_field(&field).as_enum_number()?;
    Some(field.kind().as_enum()?.get_value(number)?.name().to_owned())
}
