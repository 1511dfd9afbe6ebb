//! The only message of SASL/PLAIN (RFC 4616): `[authorization id] NUL user NUL password`.

use secrecy::{ExposeSecret, SecretSlice, SecretString};

use crate::error::Error;
use crate::users::{check_authorization_id, check_username};

/// Encodes the client's PLAIN message, without an authorization id.
pub(crate) fn encode_message(user: &str, password: &SecretString) -> SecretSlice<u8> {
    let parts = ["", user, password.expose_secret()];
    parts.join("\0").into_bytes().into()
}

/// Parses and validates a client's PLAIN message. Returns the username and the password.
pub(crate) fn parse_message(message: &str) -> Result<(&str, SecretString), Error> {
    // A fourth part makes the pattern fail, so a message with an extra NUL is refused.
    let parts: Vec<&str> = message.splitn(4, '\0').collect();
    let [authorization_id, user, password] = parts[..] else {
        return Err(Error::malformed("a PLAIN message must have three parts"));
    };

    check_username(user)?;
    check_authorization_id(Some(authorization_id).filter(|id| !id.is_empty()), user)?;
    if password.is_empty() {
        return Err(Error::malformed("the password is empty"));
    }

    Ok((user, password.into()))
}
