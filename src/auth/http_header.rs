//! The value of HTTP's header `Authorization`: Basic (RFC 7617) or Bearer (RFC 6750).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use secrecy::SecretString;

use crate::credential::Hash;
use crate::error::Error;
use crate::users::check_name;

#[derive(Debug)]
pub enum Authorization {
    Basic {
        user: String,
        password: SecretString,
    },
    Bearer(SecretString),
}

impl Authorization {
    /// # Errors
    /// It has another scheme, or not the form of its own.
    pub fn parse(header: &[u8]) -> Result<Self, Error> {
        let malformed = || Error::malformed("the Authorization header is neither Basic nor Bearer");
        let text = str::from_utf8(header).map_err(|_| malformed())?;
        let (scheme, value) = text.split_once(' ').ok_or_else(malformed)?;
        if scheme.eq_ignore_ascii_case("Bearer") {
            return Ok(Self::Bearer(value.trim().into()));
        }
        let pair = STANDARD
            .decode(value.trim())
            .ok()
            .and_then(|pair| String::from_utf8(pair).ok());
        let pair = pair
            .filter(|_| scheme.eq_ignore_ascii_case("Basic"))
            .ok_or_else(malformed)?;
        let (user, password) = pair.split_once(':').ok_or_else(malformed)?;
        check_name(user)?;
        let user = user.into();
        let password = password.into();
        Ok(Self::Basic { user, password })
    }

    /// By which a header that has passed is known again, without being kept.
    pub fn digest(header: &[u8]) -> Vec<u8> {
        Hash::Sha256.digest(header).as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret;

    use super::*;

    #[test]
    fn the_examples_of_the_rfcs_are_read() {
        let check = |header: &str, expected: Option<&str>| {
            let found = Authorization::parse(header.as_bytes())
                .ok()
                .map(|found| match found {
                    Authorization::Basic { user, password } => {
                        format!("{user}/{}", password.expose_secret())
                    }
                    Authorization::Bearer(token) => token.expose_secret().to_owned(),
                });
            assert_eq!(found.as_deref(), expected, "{header}");
        };
        check(
            "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==",
            Some("Aladdin/open sesame"),
        );
        check("basic dGVzdDoxMjPCow==", Some("test/123£"));
        check("Bearer mF_9.B5f-4.1JqM", Some("mF_9.B5f-4.1JqM"));
        for wrong in [
            "",
            "Basic",
            "Basic !",
            "Basic YQ==",
            "Basic OmE=",
            "Digest YTpi",
        ] {
            check(wrong, None);
        }
    }
}
