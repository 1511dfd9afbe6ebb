//! The schema registry: Confluent's REST interface, with its state in the topic `_schemas`.
//!
//! It runs on a thread of its own with a low priority. Core 0 only passes bytes, and a child
//! process does all parsing. Every node serves everything, and none is a primary: a write is
//! appended on condition that the log is as its node has read it.
//!
//! *Invariant:* an id never names two schemas of the topic. It meets a lost or foreign one only
//! by chance.
//!
//! | part | files |
//! |---|---|
//! | the topic's records, and the state | `records`, `state`, `schema`, `names` |
//! | metadata and rules | `contract`, `metadata`, `rules`, `inheritance` |
//! | reading and appending; new ids | `follower`, `writer` |
//! | the child process | `checker`, `worker` |
//! | a client's schema | `registration`, `matching`, `compatibility` |
//! | other operations | `deletion`, `reads`, `lists`, `contexts`, `associations` |
//! | settings | `settings`, `config` |
//! | records on the status page | `decoding` |
//! | topics that validate schemas | `validation` |
//! | who may do what, and who has done what | `permissions`, `audit` |
//! | HTTP | `server`, `routes`, `request`, `scalars` |
//! | startup, and health | `service`, `upkeep` |

mod associations;
mod audit;
mod checker;
mod compatibility;
mod config;
mod contexts;
mod contract;
mod decoding;
mod deletion;
mod error;
mod follower;
mod inheritance;
mod lists;
mod matching;
mod metadata;
mod names;
mod permissions;
mod reads;
mod records;
mod registration;
mod request;
mod routes;
mod rules;
mod scalars;
mod schema;
mod server;
mod service;
mod settings;
mod state;
mod upkeep;
mod validation;
mod worker;
mod writer;

pub use server::RegistryPort;
pub use service::{MEMORY_BYTES, Registry, report_registry_off};
pub use worker::run_if_schema_worker;
