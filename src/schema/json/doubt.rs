//! Finds the place at which a [`Proof`] has failed, for the message of an undecided comparison.

use std::collections::HashSet;

use serde_json::Value;

use super::proof::Proof;
use super::subschema::{Subschema, entries};
use crate::json_text::{at_path, join_path};

/// How deeply the search descends. Beyond that, the message names an outer property.
const DEPTH_MAX: usize = 32;

/// Returns a sentence that names the innermost keyword for which `proof` has failed.
pub(super) fn describe_doubt(proof: Proof, reader: Subschema, writer: Subschema) -> String {
    if proof.is_exhausted() {
        return "the schemas are too large".to_owned();
    }

    let mut search = DoubtSearch { proof, visited: HashSet::new() };
    search.find("", reader, writer, 0).unwrap_or_else(|| "the schemas are too complex".to_owned())
}

struct DoubtSearch {
    proof: Proof,
    /// The addresses of the reader's schemas that were searched.
    visited: HashSet<*const Value>,
}

impl DoubtSearch {
    fn find(
        &mut self,
        path: &str,
        reader: Subschema,
        writer: Subschema,
        depth: usize,
    ) -> Option<String> {
        if !self.visited.insert(std::ptr::from_ref(reader.json)) {
            return None;
        }

        for (keyword, _) in reader.keywords() {
            if self.proof.holds(keyword, reader, writer) {
                continue;
            }

            let mut parts = self.pair_parts(keyword, reader, writer);
            parts.retain(|&(_, reader, writer)| {
                reader.json.is_object() && !self.proof.covers(reader, writer)
            });
            if parts.is_empty() || depth == DEPTH_MAX {
                let doubt = format!("the reader's `{keyword}` may refuse a value of the writer");
                return Some(at_path(path, doubt));
            }

            for (step, reader, writer) in parts {
                if let Some(doubt) = self.find(&join_path(path, step), reader, writer, depth + 1) {
                    return Some(doubt);
                }
            }
        }
        None
    }

    /// Returns the schemas within a keyword, each with its step in a path and its counterpart.
    fn pair_parts<'a>(
        &mut self,
        keyword: &str,
        reader: Subschema<'a>,
        writer: Subschema<'a>,
    ) -> Vec<(&'a str, Subschema<'a>, Subschema<'a>)> {
        let writer = writer.target().unwrap_or(writer);
        match keyword {
            "$ref" => Vec::from_iter(reader.target().map(|target| ("", target, writer))),
            "properties" => entries(reader.get(keyword))
                .map(|(name, json)| (name, reader.at(json), self.proof.property_of(writer, name)))
                .collect(),
            "items" => vec![("[]", reader.child(keyword), writer.child(keyword))],
            "allOf" | "anyOf" | "oneOf" => {
                let pairs = reader.list(keyword).into_iter().zip(writer.list(keyword));
                pairs.map(|(reader, writer)| ("", reader, writer)).collect()
            }
            _ => Vec::new(),
        }
    }
}
