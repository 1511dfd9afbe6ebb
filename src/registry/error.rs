//! The errors of the registry, with Confluent's codes.

use std::fmt;

/// Why the registry refuses a request. The first three digits are the HTTP status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RefusalCode {
    BadRequest = 400,
    NoLogin = 401,
    NoRoute = 404,
    WrongMethod = 405,
    Incompatible = 409,
    WrongContentType = 415,
    TooManyLogins = 429,
    Forbidden = 40301,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectIsDeleted = 40404,
    SubjectIsNotDeleted = 40405,
    VersionIsDeleted = 40406,
    VersionIsNotDeleted = 40407,
    NoConfig = 40408,
    NoMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRules = 42210,
    ContextNotEmpty = 42211,
    /// The request may succeed later. Clients retry it.
    Unavailable = 50001,
}

/// A refusal with its message for the user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RegistryError {
    pub(crate) code: RefusalCode,
    pub(crate) message: String,
}

pub(crate) type Result<T> = std::result::Result<T, RegistryError>;

impl RefusalCode {
    /// Returns the error with this code and a message.
    pub(crate) fn because(self, message: impl fmt::Display) -> RegistryError {
        RegistryError { code: self, message: message.to_string() }
    }

    pub(crate) fn http_status(self) -> u16 {
        match self as u16 {
            status @ ..1000 => status,
            code => code / 100,
        }
    }
}

impl RegistryError {
    /// Returns whether the error says that something is missing or deleted.
    pub(crate) fn is_miss(&self) -> bool {
        self.code.http_status() == 404
    }

    pub(crate) fn is_retriable(&self) -> bool {
        self.code == RefusalCode::Unavailable
    }
}
