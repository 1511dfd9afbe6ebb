//! Gives every test build the same features of every dependency. It has no code.
//!
//! Cargo chooses features by the packages that a command names. So `cargo test -p X` and
//! `cargo test --workspace` would each compile their own copy of most crates. This crate depends on
//! all that the workspace uses, and the tests of every crate depend on it. `cargo build --release`
//! never does, unless `--workspace` is added.
