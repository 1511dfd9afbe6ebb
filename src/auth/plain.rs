//! The one message of PLAIN (RFC 4616): `[authorization id] NUL user NUL password`.

use secrecy::{ExposeSecret, SecretSlice, SecretString};

use crate::error::Error;
use crate::users::{check_acts_for, check_name};

pub(crate) fn message(user: &str, password: &SecretString) -> SecretSlice<u8> {
    let parts = ["", user, password.expose_secret()];
    parts.join("\0").into_bytes().into()
}

/// The user and the password.
pub(crate) fn parse(message: &str) -> Result<(&str, SecretString), Error> {
    let parts: Vec<&str> = message.splitn(4, '\0').collect();
    let [acts_for, user, password] = parts[..] else {
        return Err(Error::malformed("a PLAIN message has three parts"));
    };
    check_name(user)?;
    check_acts_for(Some(acts_for).filter(|id| !id.is_empty()), user)?;
    if password.is_empty() {
        return Err(Error::malformed("the password is empty"));
    }
    Ok((user, password.into()))
}
