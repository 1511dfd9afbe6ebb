//! The four messages of SCRAM (RFC 5802), without channel binding.
//!
//! ```text
//! client first   n,,n=USER,r=CLIENT_NONCE
//! server first   r=CLIENT_NONCE+SERVER_NONCE,s=SALT,i=ITERATIONS
//! client final   c=biws,r=CLIENT_NONCE+SERVER_NONCE,p=PROOF
//! server final   v=SIGNATURE
//! ```

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use secrecy::{ExposeSecret, SecretString};

use crate::credential::{
    Credential, Hash, ITERATIONS_MAX, ITERATIONS_MIN, is_same, salted_password,
};
use crate::error::Error;
use crate::users::{Account, Identity, check_acts_for, check_name};

/// Random bytes that each side adds to a login.
pub const NONCE_BYTES: usize = 24;

/// Of a client's nonce as it is written. A server repeats it, and keeps it.
const NONCE_CHARACTERS_MAX: usize = 512;
/// What a client computes at most. Other servers allow more than Kafka; a false one could ask for minutes.
const CLIENT_ITERATIONS_MAX: u32 = 16 * ITERATIONS_MAX;
/// No channel binding, and no authorization id.
const HEADER: &str = "n,,";

pub(crate) fn nonce(random: [u8; NONCE_BYTES]) -> String {
    URL_SAFE_NO_PAD.encode(random)
}

/// The beginning of a client's first message (RFC 5801).
pub(crate) struct Header<'m> {
    text: &'m str,
    pub(crate) acts_for: Option<String>,
}

impl<'m> Header<'m> {
    /// The header, and what follows it.
    pub(crate) fn split(message: &'m str) -> Result<(Self, &'m str), Error> {
        let mut parts = message.splitn(3, ',');
        let (Some("n" | "y"), Some(id), Some(rest)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(Error::malformed(
                "the first message must start with n,, (there is no channel binding)",
            ));
        };
        let acts_for = match id {
            "" => None,
            id => Some(unescape(attribute(Some(id), "a=")?)?),
        };
        let text = &message[..message.len() - rest.len()];
        Ok((Self { text, acts_for }, rest))
    }
}

/// A client's first message, as the server reads it.
pub(crate) struct ClientFirst<'m> {
    pub(crate) user: String,
    header: &'m str,
    bare: &'m str,
    nonce: &'m str,
}

impl<'m> ClientFirst<'m> {
    pub(crate) fn parse(message: &'m str) -> Result<Self, Error> {
        let (header, bare) = Header::split(message)?;
        let mut parts = bare.split(',');
        let user = unescape(attribute(parts.next(), "n=")?)?;
        check_name(&user)?;
        check_acts_for(header.acts_for.as_deref(), &user)?;
        let nonce = attribute(parts.next(), "r=")?;
        let is_printable = nonce.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_printable || !(1..=NONCE_CHARACTERS_MAX).contains(&nonce.len()) {
            return Err(Error::malformed("the SCRAM nonce is not valid"));
        }
        if parts.any(|extension| extension == "tokenauth=true") {
            return Err(Error::refused("delegation tokens are not supported"));
        }
        Ok(Self {
            user,
            header: header.text,
            bare,
            nonce,
        })
    }

    /// The server's state, and its first message.
    pub(crate) fn challenge(self, account: Account, own_nonce: &str) -> (Challenged, String) {
        let nonce = format!("{}{own_nonce}", self.nonce);
        let Credential {
            salt, iterations, ..
        } = &account.credential;
        let first = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
        let challenged = Challenged {
            account,
            binding: STANDARD.encode(self.header),
            doubled_nonce: format!("{}{nonce}", self.nonce),
            nonce,
            transcript: format!("{},{first}", self.bare),
        };
        (challenged, first)
    }
}

/// A server that waits for the client's proof.
pub(crate) struct Challenged {
    account: Account,
    binding: String,
    nonce: String,
    /// librdkafka before 2.6.1 puts its own nonce before the combined one once more.
    doubled_nonce: String,
    transcript: String,
}

impl Challenged {
    /// Who the client is, and the server's final message.
    pub(crate) fn verify(self, message: &str) -> Result<(Identity, String), Error> {
        let (unproven, proof) = message.rsplit_once(',').unzip();
        let proof = decode(attribute(proof, "p=")?)?;
        let unproven = unproven.unwrap_or_default();
        let mut parts = unproven.split(',');
        if attribute(parts.next(), "c=")? != self.binding {
            return Err(Error::malformed(
                "the SCRAM header differs from the first message's",
            ));
        }
        let nonce = attribute(parts.next(), "r=")?.as_bytes();
        if !(is_same(nonce, self.nonce.as_bytes()) | is_same(nonce, self.doubled_nonce.as_bytes()))
        {
            return Err(Error::refused("the SCRAM nonce is not the server's"));
        }
        let Account {
            hash, credential, ..
        } = &self.account;
        let transcript = format!("{},{unproven}", self.transcript);
        let signature = hash.hmac(&credential.stored_key, transcript.as_bytes());
        let stored_key = hash.digest(&xor(&proof, signature.as_ref()));
        let is_proven =
            is_same(stored_key.as_ref(), &credential.stored_key) & (proof.len() == hash.bytes());
        let own = hash.hmac(&credential.server_key, transcript.as_bytes());
        let identity = self.account.admit(is_proven)?;
        Ok((identity, format!("v={}", STANDARD.encode(own))))
    }
}

/// A client that waits for the server's first message.
pub(crate) struct Introduced {
    hash: Hash,
    password: SecretString,
    nonce: String,
    bare: String,
}

impl Introduced {
    /// The client's state, and its first message.
    pub(crate) fn new(
        hash: Hash,
        user: &str,
        password: SecretString,
        nonce: String,
    ) -> (Self, String) {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        let bare = format!("n={user},r={nonce}");
        let first = format!("{HEADER}{bare}");
        (
            Self {
                hash,
                password,
                nonce,
                bare,
            },
            first,
        )
    }

    /// The client's next state, and its final message.
    pub(crate) fn prove(self, challenge: &str) -> Result<(Proven, String), Error> {
        let mut parts = challenge.split(',');
        let nonce = attribute(parts.next(), "r=")?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(Error::malformed(
                "the server's SCRAM nonce does not extend the client's",
            ));
        }
        let salt = decode(attribute(parts.next(), "s=")?)?;
        let iterations = attribute(parts.next(), "i=")?.parse().unwrap_or(0);
        if !(ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(&iterations) {
            return Err(Error::malformed(format!(
                "the server's SCRAM iterations are not within {ITERATIONS_MIN} to {CLIENT_ITERATIONS_MAX}"
            )));
        }
        let hash = self.hash;
        let salted = salted_password(hash, &self.password, &salt, iterations);
        let salted = salted.expose_secret();
        let keys = Credential::from_salted_password(hash, salted, &salt, iterations);
        let unproven = format!("c={},r={nonce}", STANDARD.encode(HEADER));
        let transcript = format!("{},{challenge},{unproven}", self.bare);
        let signature = hash.hmac(&keys.stored_key, transcript.as_bytes());
        let proof = xor(hash.client_key(salted).as_ref(), signature.as_ref());
        let expected = hash.hmac(&keys.server_key, transcript.as_bytes());
        let last = format!("{unproven},p={}", STANDARD.encode(proof));
        Ok((Proven(expected.as_ref().to_vec()), last))
    }
}

/// A client that waits for this signature of the server.
pub(crate) struct Proven(Vec<u8>);

impl Proven {
    pub(crate) fn verify(self, message: &str) -> Result<(), Error> {
        if message.starts_with("e=") {
            return Err(Error::wrong_password());
        }
        let signature = decode(attribute(message.split(',').next(), "v=")?)?;
        if is_same(&signature, &self.0) {
            Ok(())
        } else {
            Err(Error::refused(
                "the server could not prove that it knows this user",
            ))
        }
    }
}

fn attribute<'m>(part: Option<&'m str>, prefix: &str) -> Result<&'m str, Error> {
    let value = part.and_then(|part| part.strip_prefix(prefix));
    value.ok_or_else(|| Error::malformed(format!("a SASL message lacks the attribute {prefix}")))
}

fn decode(text: &str) -> Result<Vec<u8>, Error> {
    let decoded = STANDARD.decode(text);
    decoded.map_err(|_| Error::malformed("a SCRAM attribute is not base64"))
}

fn unescape(name: &str) -> Result<String, Error> {
    let is_escape = |rest: &str| rest.starts_with("2C") || rest.starts_with("3D");
    if name.split('=').skip(1).all(is_escape) {
        Ok(name.replace("=2C", ",").replace("=3D", "="))
    } else {
        Err(Error::malformed("a username must have = written as =3D"))
    }
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}
