//! Gives each build of the gate the same features of every dependency. It has no code.
//!
//! Cargo chooses features by the packages that a command names. So `cargo test -p X` and
//! `cargo test --workspace` each compile their own copy of most crates. This crate depends on all
//! that the workspace uses, so `cargo test -p X -p corelog-features` shares the build of
//! `--workspace`. No crate depends on it, so that `cargo test -p X` builds only what X needs.
