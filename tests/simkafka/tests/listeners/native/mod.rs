//! The native protocol.

mod evolution;
mod login;
mod quota;
mod requests;
mod rights;
mod subscribe;
mod watch;
