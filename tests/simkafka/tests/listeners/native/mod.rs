//! The native protocol.

mod coordinators;
mod evolution;
mod login;
mod member;
mod quota;
mod requests;
mod rights;
mod subscribe;
mod watch;
