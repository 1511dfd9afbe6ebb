//! Parses the query strings of the status page's API.

use std::str::FromStr;

use corelog_base::{Offset, PartitionIndex, TimestampMs};

use crate::status::{Filter, Listing, Position, Refusal, Search};

/// The maximum length of a search text, which is compared with each field of each record.
const SEARCH_BYTES_MAX: usize = 256;

/// The part of a URL after the `?`, still percent-encoded.
pub(super) struct Query/*>QueryString*/<'a>(pub(super) &'a str);

impl Query<'_> {
    /// Returns the topic name in the required parameter `topic`.
    pub(super) fn topic(&self) -> Result<String, Refusal> {
        let name = self.value("topic", "a topic's name")?;
        name.ok_or_else(|| Refusal::Invalid("name a topic with topic=NAME".to_owned()))
    }

    /// Returns the group id in the required parameter `group`.
    pub(super) fn group(&self) -> Result<String, Refusal> {
        let id = self.text("group")?;
        id.ok_or_else(|| Refusal::Invalid("name a group with group=ID".to_owned()))
    }

    /// Returns the parameter `name` as UTF-8 text, or `None` if it is absent.
    pub(super) fn text(&self, name: &str) -> Result<Option<String>, Refusal> {
        self.value(name, "UTF-8")
    }

    /// Parses the parameters that filter, sort and page a list.
    pub(super) fn listing/*>list_query*/(&self) -> Result<Listing, Refusal> {
        Ok(Listing {
            search: self.sought("search")?,
            sort: self.text("sort")?,
            order: self.text("order")?,
            first: self.number("first")?.unwrap_or(0),
        })
    }

    /// Returns the parameter `name` as an integer, or `None` if it is absent.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Refusal> {
        self.value(name, "a whole number")
    }

    /// Parses the parameters of `/api/records`. A search for a key or a text starts at the oldest
    /// record, unless an offset or a time is given.
    pub(super) fn search/*>record_search*/(&self) -> Result<Search, Refusal> {
        let filter = self.filter()?;
        let offset = self.number("offset")?.map(Offset);
        let time = self.number::<i64>("time")?;
        if filter.offset.is_some() && (offset.is_some() || time.is_some()) {
            let message = "record names one offset: leave out offset and time";
            return Err(Refusal::Invalid(message.to_owned()));
        }
        let from = match (offset.or(filter.offset), time) {
            (Some(_), Some(_)) => {
                return Err(Refusal::Invalid(
                    "give an offset or a time, not both".to_owned(),
                ));
            }
            (Some(offset), None) => Position::Offset(offset),
            (None, Some(time)) => Position::Time(TimestampMs(time.max(0))),
            (None, None) if filter != Filter::default() => Position::Offset(Offset(0)),
            (None, None) => Position::Newest,
        };
        Ok(Search {
            topic: self.topic()?,
            partition: self.number("partition")?.map(PartitionIndex),
            from,
            filter,
        })
    }

    /// Returns the search text in the parameter `name`, which is empty if absent. Rejects a text
    /// longer than [`SEARCH_BYTES_MAX`].
    fn sought/*>search_text*/(&self, name: &str) -> Result<String, Refusal> {
        let text = self.text(name)?.unwrap_or_default();
        if text.len() > SEARCH_BYTES_MAX {
            let message = format!("search for a text of at most {SEARCH_BYTES_MAX} bytes");
            return Err(Refusal::Invalid(message));
        }
        Ok(text)
    }

    /// Parses the parameters that select records: `key`, `text` and `record` (an offset).
    fn filter/*>record_filter*/(&self) -> Result<Filter, Refusal> {
        let text = self.sought("text")?;
        Ok(Filter {
            key: self.bytes("key")?,
            uppercase_text: (!text.is_empty()).then(|| text.to_uppercase()),
            offset: self.number("record")?.map(Offset),
        })
    }

    /// Parses the parameter `name`, if present. `expected` describes a valid value for the error
    /// message.
    fn value/*>parse_parameter*/<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, Refusal> {
        let parse = |bytes: Vec<u8>| {
            let parsed = String::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
            parsed.ok_or_else(|| Refusal::Invalid(format!("{name} must be {expected}")))
        };
        self.bytes(name)?.map(parse).transpose()
    }

    /// Returns the percent-decoded value of the first parameter called `name`, if any.
    fn bytes/*>parameter_bytes*/(&self, name: &str) -> Result<Option<Vec<u8>>, Refusal> {
        let mut pairs = self.0.split('&').filter_map(|pair| pair.split_once('='));
        let parameter = pairs.find(|(key, _)| *key == name);
        let invalid = || Refusal::Invalid(format!("each % in {name} needs two hexadecimal digits"));
        let decoded = parameter.map(|(_, value)| decode(value).ok_or_else(invalid));
        decoded.transpose()
    }
}

/// Decodes a form-encoded value: `+` is a space, and `%XX` is a byte. Returns `None` for a
/// malformed escape.
fn decode/*>percent_decode*/(text: &str) -> Option<Vec<u8>> {
    let mut bytes = text.bytes();
    let mut decoded = Vec::new();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(match byte {
            b'+' => b' ',
            b'%' => u8::try_from(digit()? << 4 | digit()?).ok()?,
            byte => byte,
        });
    }
    Some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_read_or_refused_with_the_reason() {
        let search = Query("topic=t&key=a+b%26%ff&partition=2").search().unwrap();
        let expected = Search {
            topic: "t".into(),
            partition: Some(PartitionIndex(2)),
            from: Position::Offset(Offset(0)),
            filter: Filter {
                key: Some(b"a b&\xff".to_vec()),
                ..Filter::default()
            },
        };
        assert_eq!(search, expected);
        assert_eq!(Query("topic=t").search().unwrap().from, Position::Newest);
        let long = format!("topic=t&text={}", "x".repeat(SEARCH_BYTES_MAX + 1));
        for (query, message) in [
            ("", "name a topic"),
            ("topic=t&offset=1e9", "offset must be a whole number"),
            ("topic=t&partition=99999999999", "partition must be"),
            ("topic=t&offset=1&time=1", "not both"),
            ("topic=t&key=%f", "two hexadecimal digits"),
            ("topic=t&record=1&time=1", "leave out offset and time"),
            ("topic=t&text=%ff", "text must be UTF-8"),
            (long.as_str(), "at most 256 bytes"),
            ("topic=%ff", "a topic's name"),
        ] {
            let error = format!("{:?}", Query(query).search().unwrap_err());
            assert!(error.contains(message), "{query}: {error}");
        }
    }
}
