//! Findings that follow from what a core holds anyway. They are made when somebody asks, and never stored.

pub(crate) mod cluster;
mod disk;
mod reassignments;
mod replicas;
mod settings;
mod sources;

pub(crate) use sources::report;
