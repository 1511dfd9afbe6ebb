//! The node's host: CPUs, memory, file descriptors, ports, addresses, name resolution and systemd.
//!
//! It measures and checks the machine, and derives from it what the settings leave open. Nothing
//! here depends on the state of a cluster.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod address_watch;
pub mod bucket_client;
pub mod cache_sizer;
pub mod checks;
pub mod default_budgets;
pub mod default_ports;
mod default_route;
mod kernel_files;
pub mod latency;
pub mod listen_names;
pub mod local_names;
pub mod machine;
pub mod machine_name;
pub mod memory;
pub mod memory_files;
pub mod panics;
pub mod peer_address;
pub mod resolver;
pub mod runtime;
pub mod sandbox;
pub mod signals;
pub mod systemd;
pub mod volume;
