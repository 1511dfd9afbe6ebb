//! Generators in other processes, usually on other machines, which share the load of one run.
//!
//! The *controller* is the process that the user started. It starts each *generator* with a shell
//! command, such as one for SSH, and the two exchange lines of JSON over the generator's standard
//! input and output. A generator listens on no port, so nobody else can give it orders.
//!
//! | controller | generator |
//! |---|---|
//! | | its version |
//! | the load | ready, once it has connected to the brokers |
//! | asks for the time, repeatedly | its monotonic time |
//! | the start, in the generator's time | statistics every second |
//! | closes the input, to stop early | how the load ended |

pub(crate) mod controller;
pub(crate) mod generator;
mod link;
mod messages;
