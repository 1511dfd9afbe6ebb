//! `corelog top`: fetches and draws a live overview of the cluster.

pub(crate) mod command;
mod text;
