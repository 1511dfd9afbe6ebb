//! Parses the query strings of the status page's API.

use std::str::FromStr;

use corelog_base::{Offset, PartitionIndex, TimestampMs};
use percent_encoding::percent_decode_str;

use crate::status::{
    ListQuery, RecordSearch, RecordSearchFilter, SchemaDecoding, SearchStart, SearchTerm,
    StatusError,
};

/// The maximum length of a search text, which is compared with each field of each record.
const SEARCH_BYTES_MAX: usize = 256;

/// The part of a URL after the `?`, still percent-encoded.
pub(super) struct QueryString<'a>(pub(super) &'a str);

impl QueryString<'_> {
    /// Returns the topic name in the required parameter `topic`.
    pub(super) fn topic(&self) -> Result<String, StatusError> {
        let name = self.parse_parameter("topic", "a topic's name")?;
        name.ok_or_else(|| StatusError::Invalid("name a topic with topic=NAME".to_owned()))
    }

    /// Returns the group id in the required parameter `group`.
    pub(super) fn group(&self) -> Result<String, StatusError> {
        let id = self.text("group")?;
        id.ok_or_else(|| StatusError::Invalid("name a group with group=ID".to_owned()))
    }

    /// Returns the parameter `name` as UTF-8 text, or `None` if it is absent.
    pub(super) fn text(&self, name: &str) -> Result<Option<String>, StatusError> {
        self.parse_parameter(name, "UTF-8")
    }

    /// Parses the parameters that filter, sort and page a list.
    pub(super) fn list_query(&self) -> Result<ListQuery, StatusError> {
        Ok(ListQuery {
            search: self.search_text("search")?,
            sort: self.text("sort")?,
            order: self.text("order")?,
            first_row: self.number("first")?.unwrap_or(0),
        })
    }

    /// Returns the parameter `name` as an integer, or `None` if it is absent.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, StatusError> {
        self.parse_parameter(name, "a whole number")
    }

    /// Returns whether `/api/records` has `partition=all`. Rejects that together with a search.
    pub(super) fn selects_all_partitions(&self) -> Result<bool, StatusError> {
        if self.parameter_bytes("partition").as_deref() != Some(b"all") {
            return Ok(false);
        }

        for name in ["offset", "time", "key", "text", "record"] {
            if self.parameter_bytes(name).is_some() {
                return Err(StatusError::Invalid(format!(
                    "partition=all returns the newest records: leave out {name}, or name one partition"
                )));
            }
        }

        Ok(true)
    }

    /// Parses the parameter `decode` of `/api/records`.
    pub(super) fn decoding(&self) -> Result<SchemaDecoding, StatusError> {
        let is_on = self.parse_parameter("decode", "true or false")?.unwrap_or(false);
        Ok(if is_on { SchemaDecoding::On } else { SchemaDecoding::Off })
    }

    /// Parses the parameters of `/api/records`. A search for a key or a text starts at the oldest
    /// record, unless an offset or a time is given.
    pub(super) fn record_search(&self) -> Result<RecordSearch, StatusError> {
        let filter = self.record_filter()?;
        let offset = self.number("offset")?.map(Offset);
        let time = self.number::<i64>("time")?;
        if filter.offset.is_some() && (offset.is_some() || time.is_some()) {
            let message = "record names one offset: leave out offset and time";
            return Err(StatusError::Invalid(message.to_owned()));
        }

        let from = match (offset.or(filter.offset), time) {
            (Some(_), Some(_)) => {
                return Err(StatusError::Invalid("give an offset or a time, not both".to_owned()));
            }
            (Some(offset), None) => SearchStart::Offset(offset),
            (None, Some(time)) => SearchStart::Time(TimestampMs(time.max(0))),
            (None, None) if filter != RecordSearchFilter::default() => {
                SearchStart::Offset(Offset(0))
            }
            (None, None) => SearchStart::Newest,
        };

        Ok(RecordSearch {
            topic: self.topic()?,
            partition: self.number("partition")?.map(PartitionIndex),
            from,
            filter,
        })
    }

    /// Returns the search text in the parameter `name`, which is empty if absent. Rejects a text
    /// longer than [`SEARCH_BYTES_MAX`].
    fn search_text(&self, name: &str) -> Result<String, StatusError> {
        let text = self.text(name)?.unwrap_or_default();
        if text.len() > SEARCH_BYTES_MAX {
            let message = format!("search for a text of at most {SEARCH_BYTES_MAX} bytes");
            return Err(StatusError::Invalid(message));
        }
        Ok(text)
    }

    /// Parses the parameters that select records: `key`, `text` and `record` (an offset).
    fn record_filter(&self) -> Result<RecordSearchFilter, StatusError> {
        let text = self.search_text("text")?;
        Ok(RecordSearchFilter {
            key: self.parameter_bytes("key").map(SearchTerm::new),
            text: if text.is_empty() { None } else { Some(SearchTerm::new(text)) },
            offset: self.number("record")?.map(Offset),
        })
    }

    /// Parses the parameter `name`, if present. `expected` describes a valid value for the error
    /// message.
    fn parse_parameter<T: FromStr>(
        &self,
        name: &str,
        expected: &str,
    ) -> Result<Option<T>, StatusError> {
        let parse = |bytes: Vec<u8>| {
            let parsed = String::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
            parsed.ok_or_else(|| StatusError::Invalid(format!("{name} must be {expected}")))
        };
        self.parameter_bytes(name).map(parse).transpose()
    }

    /// Returns the percent-decoded value of the first parameter called `name`, if any.
    /// `form_urlencoded::parse` would replace the bytes that are not UTF-8, which a key may have.
    fn parameter_bytes(&self, name: &str) -> Option<Vec<u8>> {
        let mut pairs = self.0.split('&').filter_map(|pair| pair.split_once('='));
        let (_, value) = pairs.find(|(key, _)| *key == name)?;
        Some(percent_decode_str(&value.replace('+', " ")).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_read_or_refused_with_the_reason() {
        let search = QueryString("topic=t&key=a+b%26%ff&partition=2").record_search().unwrap();
        let expected = RecordSearch {
            topic: "t".into(),
            partition: Some(PartitionIndex(2)),
            from: SearchStart::Offset(Offset(0)),
            filter: RecordSearchFilter {
                key: Some(SearchTerm::new(b"a b&\xff")),
                ..RecordSearchFilter::default()
            },
        };
        assert_eq!(search, expected);

        assert_eq!(QueryString("key=5%25+5%").parameter_bytes("key").unwrap(), b"5% 5%");
        assert_eq!(QueryString("topic=t").record_search().unwrap().from, SearchStart::Newest);

        let long = format!("topic=t&text={}", "x".repeat(SEARCH_BYTES_MAX + 1));
        for (query, message) in [
            ("", "name a topic"),
            ("topic=t&offset=1e9", "offset must be a whole number"),
            ("topic=t&partition=99999999999", "partition must be"),
            ("topic=t&offset=1&time=1", "not both"),
            ("topic=t&record=1&time=1", "leave out offset and time"),
            ("topic=t&text=%ff", "text must be UTF-8"),
            (long.as_str(), "at most 256 bytes"),
            ("topic=%ff", "a topic's name"),
        ] {
            let error = format!("{:?}", QueryString(query).record_search().unwrap_err());
            assert!(error.contains(message), "{query}: {error}");
        }
    }
}
