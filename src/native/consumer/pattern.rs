//! Topics by name and by regular expression.

use std::collections::BTreeSet;

use regex::Regex;

use super::source::{Plan, Scope};
use crate::{Client, Error, Kind};

/// The brokers' own topics match no pattern, as in a group.
const INTERNAL: [&str; 3] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];

/// The topics that an application asks for.
#[derive(Clone, Default)]
pub(crate) struct Selection {
    pub names: BTreeSet<String>,
    /// Empty for none.
    pub pattern: String,
}

impl Selection {
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.names.is_empty() && self.pattern.is_empty() {
            let context = "the consumer has nothing to read: call `topics` or `pattern`";
            return Err(Error::new(Kind::Invalid, context));
        }
        Ok(())
    }
}

/// It matches whole names.
pub(super) struct Pattern(Regex);

impl Pattern {
    pub(super) fn new(text: &str) -> Result<Self, Error> {
        // It is compiled alone first, because it may not close the group around it.
        let whole = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
        whole.map(Self).map_err(|error| {
            let context = format!("the pattern '{text}' is no regular expression");
            Error::with(Kind::Invalid, context, error)
        })
    }

    /// The topics that match now, and are not `known`.
    pub(super) async fn search(
        &self,
        client: &Client,
        known: &BTreeSet<String>,
    ) -> Result<Vec<Plan>, Error> {
        let names = client.topics().await?.into_iter().map(|topic| topic.name);
        let new = names.filter(|name| !known.contains(name) && !INTERNAL.contains(&name.as_str()));
        let matching = new.filter(|name| self.0.is_match(name));
        Ok(matching
            .map(|name| Plan::new(name, Scope::Matched))
            .collect())
    }
}
