//! The transport on simulated sockets, under faults, and once on real ones.

mod age;
mod bounds;
mod exchange;
mod faults;
mod greeting;
mod loopback;
mod relay;
mod tls;
mod world;
