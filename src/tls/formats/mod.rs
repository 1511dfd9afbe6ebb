//! Parsers of key stores and trust stores. The format is detected from the content, because Java
//! writes PKCS12 into files that are named `.jks`.

mod contents;
mod detection;
mod java;
mod pem;
mod pkcs12;

pub(crate) use contents::{StoreContents, StoreRequest};
pub(crate) use detection::parse_store;
