//! The error of a node: what failed, what the node was doing, and what the operator can do.
//!
//! Parsers of settings, and refusals that are sent to other nodes, return a plain `String`.

use std::error::Error as StdError;
use std::fmt::{self, Display};
use std::io;
use std::sync::Arc;

use corelog_log::is_out_of_space;
use corelog_tls::authority::SecurityDirError;

/// Any error or message that can cause an [`Error`].
type BoxError = Box<dyn StdError + Send + Sync>;

/// A failure of a node, or of a command that works on a node's files or certificates.
///
/// It displays as the complete message for the operator: the context, the source, and a hint.
#[derive(Clone)]
pub struct Error {
    /// The text before the source, including its separator. May be empty.
    context: String,
    source: Arc<dyn StdError + Send + Sync>,
    /// The text after the source, including its separator. May be empty.
    hint: String,
}

impl Error {
    /// Wraps an error or a message that needs no context.
    pub fn new(source: impl Into<BoxError>) -> Self {
        Self { context: String::new(), source: Arc::from(source.into()), hint: String::new() }
    }

    /// Wraps an error whose message continues the name of a file, such as "is corrupt".
    pub fn in_file(file: impl Display, source: impl Into<BoxError>) -> Self {
        Self { context: format!("{file} "), ..Self::new(source) }
    }

    /// Puts `context` and a colon before the message.
    pub fn context(mut self, context: impl Display) -> Self {
        self.context = format!("{context}: {}", self.context);
        self
    }

    /// Appends advice for the operator. `hint` starts with its punctuation: "; see audit.file".
    pub fn hint(mut self, hint: impl AsRef<str>) -> Self {
        self.hint.push_str(hint.as_ref());
        self
    }

    /// Returns whether the root cause is a full disk or an exceeded disk quota.
    pub fn is_disk_full(&self) -> bool {
        self.is_caused_by(is_out_of_space)
    }

    /// Returns whether the root cause is an error of the system that `matches` accepts.
    pub fn is_caused_by(&self, matches: impl Fn(&io::Error) -> bool) -> bool {
        let mut cause: &(dyn StdError + 'static) = self;
        while let Some(source) = cause.source() {
            cause = source;
        }
        match cause.downcast_ref::<io::Error>() {
            Some(error) if error.raw_os_error().is_some() => matches(error),
            // A fenced log and a starting broker keep only the text of the system's error.
            _ => quoted_os_errors(&cause.to_string()).any(|error| matches(&error)),
        }
    }
}

/// Adds context to the error of a `Result`, and converts that error to an [`Error`].
pub trait Context<T>: Sized {
    /// Names the operation that failed, usually as a lower-case verb phrase: "open the log".
    fn context(self, context: &str) -> Result<T, Error> {
        self.with_context(|| context)
    }

    /// Like [`Context::context`], but builds the text only after a failure.
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T, Error>;

    /// Appends advice for the operator to the error. See [`Error::hint`].
    fn hint(self, hint: &str) -> Result<T, Error>;
}

impl<T, E: Into<BoxError>> Context<T> for Result<T, E> {
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T, Error> {
        self.map_err(|source| Error::new(source).context(context()))
    }

    fn hint(self, hint: &str) -> Result<T, Error> {
        self.map_err(|source| Error::new(source).hint(hint))
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::new(message)
    }
}

impl From<&str> for Error {
    fn from(message: &str) -> Self {
        Self::new(message)
    }
}

impl From<corelog_tls::Error> for Error {
    fn from(error: corelog_tls::Error) -> Self {
        Self::new(error)
    }
}

impl From<SecurityDirError> for Error {
    fn from(error: SecurityDirError) -> Self {
        Self::new(error)
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.context, self.source, self.hint)
    }
}

/// Shows the message, which is easier to read in a panic than the nested sources.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_string(), f)
    }
}

/// Compares the messages, because sources can't be compared. Tests use this to compare results.
impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        self.to_string().eq(&other.to_string())
    }
}

impl Eq for Error {}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&*self.source)
    }
}

/// Returns the errors whose codes `message` quotes in the form "(os error 28)".
fn quoted_os_errors(message: &str) -> impl Iterator<Item = io::Error> {
    message
        .split("(os error ")
        .skip(1)
        .filter_map(|rest| rest.split_once(')')?.0.parse().ok())
        .map(io::Error::from_raw_os_error)
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn the_message_is_context_then_source_then_hint() {
        let read = Err::<(), _>(Error::in_file("node.json", "is gone"));
        let error = read.hint(": restore it").context("start").unwrap_err();
        assert_eq!(error.to_string(), "start: node.json is gone: restore it");
    }

    #[test]
    fn a_full_disk_is_recognized_as_an_error_and_as_text() {
        for (errno, expected) in [(Errno::NOSPC, true), (Errno::DQUOT, true), (Errno::IO, false)] {
            let cause = io::Error::from(errno);
            let text = format!("write a file: {cause}");
            for source in [
                Error::new(cause),
                Error::from(SecurityDirError::Io {
                    verb: "write",
                    path: "security/node.pem".into(),
                    files_dir: "security".into(),
                    source: errno.into(),
                }),
                Error::new(io::Error::other(text.clone())),
                Error::new(text),
            ] {
                let error = Err::<(), _>(source).context("start").unwrap_err();
                assert_eq!(error.is_disk_full(), expected, "{error}");
            }
        }
    }
}
