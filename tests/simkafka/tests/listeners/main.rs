//! What clients get from the listeners of a node that runs in the simulator, request by request.

mod allocations;
mod broker;
mod budget;
#[path = "../../../hostile/clients/mod.rs"]
mod clients;
mod fixtures;
mod kafka;
mod meter;
mod native;
mod scaling;
mod slow_clients;
