//! Authentication: both sides of each SASL mechanism, and the security settings of clients.
//!
//! It never decides what a principal may do.
