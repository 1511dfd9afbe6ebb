//! Parses the parameters and the body of a request. A parameter that Confluent knows has its
//! effect, or is refused.

use corelog_schema::{ALL_CONTEXTS, SchemaType, move_map_entries_last};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::checker::shorten;
use crate::contract::Contract;
use crate::deletion::Deletion;
use crate::error::{RefusalCode, RegistryError, Result};
use crate::lists::{Page, SchemaFilter, SubjectPrefix};
use crate::matching::{Requested, RequestedVersion};
use crate::metadata::Metadata;
use crate::names::qualify;
use crate::permissions::Caller;
use crate::registration::Registration;
use crate::rules::RuleSet;
use crate::scalars::{Parsed, Text, null_as_default};
use crate::schema::{Guid, Reference, SchemaContent};
use crate::state::Deleted;

/// The most values in a request's JSON. Each may take 640 bytes while the body is parsed.
const BODY_VALUES_MAX: usize = 10_000;

/// A request that was authenticated and read.
pub(crate) struct ApiRequest<'a> {
    pub(crate) caller: Caller,
    pub(crate) method: &'a str,
    /// The query string, still percent-encoded.
    pub(crate) query: &'a str,
    pub(crate) body: &'a [u8],
    /// The prefix of the context that the path has named, or else empty.
    pub(crate) context: String,
}

/// The body of a request that has a schema.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct SchemaBody {
    #[serde(deserialize_with = "null_as_default")]
    schema: String,
    schema_type: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    references: Vec<ReferenceBody>,
    metadata: Option<Metadata>,
    rule_set: Option<RuleSet>,
    /// The id to import. Clients send -1 for none.
    id: Option<Parsed<i32>>,
    /// The version to get. Clients send 0 for any, and -1 for the latest.
    version: Option<Parsed<i32>>,
    /// The GUID to import.
    guid: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    schema_tags_to_add: Vec<IgnoredAny>,
    #[serde(deserialize_with = "null_as_default")]
    schema_tags_to_remove: Vec<IgnoredAny>,
    #[serde(deserialize_with = "null_as_default")]
    propagate_schema_tags: Parsed<bool>,
}

#[derive(Deserialize)]
struct ReferenceBody {
    name: Text,
    subject: Text,
    version: Parsed<i32>,
}

impl ApiRequest<'_> {
    /// Returns all values of a parameter of the query.
    pub(crate) fn parameters(&self, name: &str) -> Vec<String> {
        let pairs = form_urlencoded::parse(self.query.as_bytes());
        pairs.filter(|(key, _)| key == name).map(|(_, value)| value.into_owned()).collect()
    }

    /// Returns the first value of a parameter. A missing one is empty.
    pub(crate) fn parameter(&self, name: &str) -> String {
        self.parameters(name).into_iter().next().unwrap_or_default()
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.parameter(name).eq_ignore_ascii_case("true")
    }

    /// Fails if the query has one of these parameters, whose effects this registry lacks.
    pub(crate) fn refuse_parameters(&self, names: &[&str]) -> Result<()> {
        match names.iter().find(|name| !self.parameter(name).is_empty()) {
            Some(name) => Err(unsupported(&format!("the parameter {name}"))),
            None => Ok(()),
        }
    }

    pub(crate) fn deleted(&self) -> Deleted {
        if self.flag("deleted") { Deleted::Included } else { Deleted::Hidden }
    }

    /// Returns what a list of subjects or versions shows, which can also be only deleted ones.
    pub(crate) fn listed(&self) -> Deleted {
        if self.flag("deletedOnly") { Deleted::Only } else { self.deleted() }
    }

    pub(crate) fn deletion(&self) -> Deletion {
        if self.flag("permanent") { Deletion::Permanent } else { Deletion::Soft }
    }

    /// Returns a subject with the context of the path, unless it names its own.
    pub(crate) fn subject(&self, name: &str) -> String {
        qualify(name, &self.context)
    }

    /// Returns the parameter `subjectPrefix`, or `default` if the request names no context either.
    pub(crate) fn subject_prefix(&self, default: &str) -> SubjectPrefix {
        SubjectPrefix(match self.parameters("subjectPrefix").into_iter().next() {
            Some(prefix) if prefix.starts_with(ALL_CONTEXTS) => prefix,
            None if self.context.is_empty() => default.to_owned(),
            prefix => self.subject(&prefix.unwrap_or_default()),
        })
    }

    /// Returns the requested part of a list. A limit below 1 means the default.
    pub(crate) fn page(&self) -> Result<Page> {
        let number = |name: &str| match self.parameter(name).as_str() {
            "" => Some(0),
            text => text.parse::<i64>().ok(),
        };
        let offset = number("offset").and_then(|offset| usize::try_from(offset).ok());
        let (Some(offset), Some(limit)) = (offset, number("limit")) else {
            let message = "limit is a whole number, and offset is one from 0 on";
            return Err(RefusalCode::BadRequest.because(message));
        };
        Ok(Page { offset, limit: usize::try_from(limit).ok().filter(|limit| *limit > 0) })
    }

    pub(crate) fn schema_filter(&self) -> Result<SchemaFilter> {
        self.refuse_parameters(&["resourceType", "associationType", "lifecycle"])?;
        Ok(SchemaFilter {
            prefix: self.subject_prefix(""),
            deleted: self.deleted(),
            is_latest_only: self.flag("latestOnly"),
            follows_aliases: self.flag("aliases"),
            rule_type: self.parameter("ruleType"),
        })
    }

    /// Returns the parameter `format`. Like Confluent, the registry ignores an unknown one.
    pub(crate) fn format(&self) -> Result<String> {
        let format = self.parameter("format").to_ascii_lowercase();
        if matches!(format.as_str(), "logical" | "ignore_extensions") {
            return Err(unsupported(&format!("the format {format}")));
        }
        Ok(format)
    }

    /// Parses the body. One that is JSON of the wrong shape gets the code `invalid`.
    pub(crate) fn json<T: DeserializeOwned>(&self, invalid: RefusalCode) -> Result<T> {
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(self.body);
        if count_json_values(body) > BODY_VALUES_MAX {
            let message =
                format!("a request has at most {BODY_VALUES_MAX} JSON values beside its schema");
            return Err(RefusalCode::TooLarge.because(message));
        }

        serde_json::from_slice(body).map_err(|error| {
            let code = if error.is_data() { invalid } else { RefusalCode::BadRequest };
            code.because(shorten(&format!("the request's body is invalid: {error}")))
        })
    }

    /// Returns the schema of a lookup or a check.
    pub(crate) fn schema(&self) -> Result<SchemaContent> {
        self.content_of(self.json(RefusalCode::InvalidSchema)?)
    }

    fn content_of(&self, body: SchemaBody) -> Result<SchemaContent> {
        let mut content = body.into_content()?;

        // Only the parameter counts: a client doesn't know the subject's setting of this name.
        if self.flag("normalize") && content.schema_type == SchemaType::Protobuf {
            content.text = move_map_entries_last(&content.text);
        }
        Ok(content)
    }

    pub(crate) fn registration(&self) -> Result<Registration> {
        let body: SchemaBody = self.json(RefusalCode::InvalidSchema)?;
        let tag_count = body.schema_tags_to_add.len() + body.schema_tags_to_remove.len();
        if tag_count > 0 || body.propagate_schema_tags.0 {
            return Err(unsupported("changing or propagating a schema's tags"));
        }
        body.rule_set.iter().try_for_each(RuleSet::validate)?;

        let id = body.id.map(|id| id.0).filter(|id| *id > 0);
        let version = match body.version {
            Some(Parsed(number @ 1..)) => RequestedVersion::Number(number),
            Some(Parsed(..=-1)) if id.is_none() => RequestedVersion::Latest,
            _ => RequestedVersion::Any,
        };
        Ok(Registration {
            requested: Requested { id, version },
            guid: body.guid.as_deref().and_then(Guid::parse),
            is_forced: self.flag("force"),
            content: self.content_of(body)?,
        })
    }
}

impl SchemaBody {
    fn into_content(self) -> Result<SchemaContent> {
        let name = self.schema_type.as_deref().unwrap_or(SchemaType::default().name());
        let known =
            SchemaType::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name));
        let schema_type = known.ok_or_else(|| {
            RefusalCode::InvalidSchema.because("schemaType must be AVRO, PROTOBUF or JSON")
        })?;

        let references = self.references.into_iter().map(|given| Reference {
            name: given.name.0,
            subject: given.subject.0,
            version: given.version.0,
        });
        let mut content = SchemaContent {
            schema_type,
            references: references.collect(),
            text: self.schema,
            ..SchemaContent::default()
        };
        content.set_contract(&Contract { metadata: self.metadata, rule_set: self.rule_set });
        Ok(content)
    }
}

fn unsupported(feature: &str) -> RegistryError {
    RefusalCode::BadRequest.because(format!("this registry doesn't support {feature}"))
}

/// Counts the values in JSON without parsing it, by the brackets and commas outside of strings.
fn count_json_values(json: &[u8]) -> usize {
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' | b',' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}
