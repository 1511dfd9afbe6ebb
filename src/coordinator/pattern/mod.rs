//! Regular expressions from clients, in the syntax of RE2/J, which Kafka's brokers use.
//!
//! A pattern selects topics for a consumer group, or transactional ids for ListTransactions. It
//! must match a whole name. Matching takes linear time, and reports its work.

mod classes;
mod matcher;
mod parser;

#[cfg(test)]
mod pattern_test;

pub(crate) use classes::Alphabet;
pub(crate) use matcher::NameMatcher;
