//! The formats of key stores and trust stores. The content tells the format, because Java writes PKCS12 into files
//! that are called `.jks`.

mod contents;
mod detection;
mod java;
mod pem;
mod pkcs12;

pub(crate) use contents::{Contents, Request};
pub(crate) use detection::read;
