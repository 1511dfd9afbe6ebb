//! `corelog tier`: sets up and checks the cluster's bucket, and restores topics from a bucket.

pub(crate) mod command;
mod give_up;
pub(crate) mod restore;
mod restore_output;
mod status;
mod verify;
