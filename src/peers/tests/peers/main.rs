//! The transport on simulated sockets, under faults, and once on real ones.

mod age;
mod bounds;
mod exchange/*>query*/;
mod faults;
mod greeting/*>handshake*/;
mod loopback;
mod relay;
mod tls;
mod world;
