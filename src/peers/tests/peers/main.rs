//! The transport on simulated sockets, under faults, and once on real ones.

mod age;
mod bounds;
mod faults;
mod handshake;
mod loopback;
mod query;
mod relay;
mod responses;
mod tls;
mod world;
