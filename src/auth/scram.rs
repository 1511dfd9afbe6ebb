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

/// The number of random bytes in the SCRAM nonce of each side.
pub const NONCE_BYTES: usize = 24;

/// The length limit of a client's encoded nonce, which the server keeps and echoes.
const NONCE_CHARACTERS_MAX: usize = 512;
/// The highest iteration count that a client accepts from a server. Other servers allow more than
/// Kafka, but a malicious one could demand minutes of work.
const CLIENT_ITERATIONS_MAX: u32 = 16 * ITERATIONS_MAX;
/// The GS2 header that a client sends: no channel binding, and no authorization id.
const HEADER/*>GS2_HEADER*/: &str = "n,,";

/// Encodes random bytes as a printable SCRAM nonce.
pub(crate) fn nonce/*>encode_nonce*/(random: [u8; NONCE_BYTES]) -> String {
    URL_SAFE_NO_PAD.encode(random)
}

/// The GS2 header that starts a client's first SCRAM or OAUTHBEARER message (RFC 5801).
pub(crate) struct Header/*>Gs2Header*/<'m> {
    /// The header as it was received, including its final comma.
    text: &'m str,
    /// The user on whose behalf the client wants to act, if it names one.
    pub(crate) acts_for/*>authorization_id*/: Option<String>,
}

impl<'m> Header<'m> {
    /// Parses the GS2 header of `message`. Returns the header and the rest of the message.
    pub(crate) fn split(message: &'m str) -> Result<(Self, &'m str), Error> {
        let mut parts = message.splitn(3, ',');
        // `y` means that the client supports channel binding, but assumes that the server doesn't.
        let (Some("n" | "y"), Some(id), Some(rest)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(Error::malformed(
                "the first message must start with n,, (there is no channel binding)",
            ));
        };
        let authorization_id = match id {
            "" => None,
            id => Some(unescape(attribute(Some(id), "a=")?)?),
        };
        let text = &message[..message.len() - rest.len()];
        Ok((Self { text, acts_for: authorization_id }, rest))
    }
}

/// SCRAM's client-first message, as parsed by the server.
pub(crate) struct ClientFirst/*>ClientFirstMessage*/<'m> {
    pub(crate) user: String,
    header/*>gs2_header*/: &'m str,
    /// The message without its GS2 header: `client-first-message-bare` in RFC 5802.
    bare: &'m str,
    nonce: &'m str,
}

impl<'m> ClientFirst<'m> {
    /// Parses and validates a client-first message. A login with a delegation token is refused.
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

    /// Builds the server-first message for `account`. Returns the server's next state and that
    /// message.
    pub(crate) fn challenge(self, account: Account, server_nonce: &str) -> (Challenged, String) {
        let nonce = format!("{}{server_nonce}", self.nonce);
        let Credential {
            salt, iterations, ..
        } = &account.credential;
        let server_first = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
        let state = Challenged {
            account,
            binding: STANDARD.encode(self.header),
            doubled_nonce: format!("{}{nonce}", self.nonce),
            nonce,
            transcript: format!("{},{server_first}", self.bare),
        };
        (state, server_first)
    }
}

/// The state of a SCRAM server that has sent its challenge and waits for the client's proof.
pub(crate) struct Challenged/*>ServerAwaitingProof*/ {
    account: Account,
    /// The expected `c=` attribute: the client's GS2 header in base64.
    binding/*>channel_binding*/: String,
    /// The client's nonce followed by the server's.
    nonce: String,
    /// The nonce as librdkafka before 2.6.1 returns it, with the client's part repeated in front.
    doubled_nonce: String,
    /// The first two messages, which start the `AuthMessage` that both sides sign.
    transcript: String,
}

impl Challenged {
    /// Verifies the proof in the client-final message. Returns the authenticated user and the
    /// server-final message.
    pub(crate) fn verify(self, message: &str) -> Result<(Identity, String), Error> {
        let (without_proof, proof) = message.rsplit_once(',').unzip();
        let proof = decode(attribute(proof, "p=")?)?;
        let without_proof = without_proof.unwrap_or_default();
        let mut parts = without_proof.split(',');
        if attribute(parts.next(), "c=")? != self.binding {
            return Err(Error::malformed(
                "the SCRAM header differs from the first message's",
            ));
        }
        let nonce = attribute(parts.next(), "r=")?.as_bytes();
        // `|` here and `&` below don't short-circuit, so the timing doesn't depend on the first
        // result.
        if !(is_same(nonce, self.nonce.as_bytes()) | is_same(nonce, self.doubled_nonce.as_bytes()))
        {
            return Err(Error::refused("the SCRAM nonce is not the server's"));
        }
        let Account {
            hash, credential, ..
        } = &self.account;
        let transcript = format!("{},{without_proof}", self.transcript);
        let client_signature = hash.hmac(&credential.stored_key, transcript.as_bytes());
        // The proof is the client key XOR the signature, and the stored key is the hash of the
        // client key. `xor` ignores excess bytes, so the length needs its own check.
        let stored_key = hash.digest(&xor(&proof, client_signature.as_ref()));
        let is_proven =
            is_same(stored_key.as_ref(), &credential.stored_key) & (proof.len() == hash.bytes());
        let server_signature = hash.hmac(&credential.server_key, transcript.as_bytes());
        let identity = self.account.admit(is_proven)?;
        Ok((identity, format!("v={}", STANDARD.encode(server_signature))))
    }
}

/// The state of a SCRAM client that waits for the server-first message.
pub(crate) struct Introduced/*>ClientAwaitingChallenge*/ {
    hash: Hash,
    password: SecretString,
    nonce: String,
    /// The client-first message without its GS2 header.
    bare/*>client_first_bare*/: String,
}

impl Introduced {
    /// Starts a SCRAM login. Returns the client's state and the client-first message.
    pub(crate) fn new(
        hash: Hash,
        user: &str,
        password: SecretString,
        nonce: String,
    ) -> (Self, String) {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        let client_first_bare = format!("n={user},r={nonce}");
        let client_first = format!("{HEADER}{client_first_bare}");
        (
            Self {
                hash,
                password,
                nonce,
                bare: client_first_bare,
            },
            client_first,
        )
    }

    /// Computes the proof for the server's challenge. Returns the client's next state and the
    /// client-final message.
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
        let credential = Credential::from_salted_password(hash, salted, &salt, iterations);
        let without_proof = format!("c={},r={nonce}", STANDARD.encode(HEADER));
        let transcript = format!("{},{challenge},{without_proof}", self.bare);
        let client_signature = hash.hmac(&credential.stored_key, transcript.as_bytes());
        let proof = xor(hash.client_key(salted).as_ref(), client_signature.as_ref());
        let server_signature = hash.hmac(&credential.server_key, transcript.as_bytes());
        let client_final = format!("{without_proof},p={}", STANDARD.encode(proof));
        Ok((Proven(server_signature.as_ref().to_vec()), client_final))
    }
}

/// The state of a SCRAM client that has sent its proof. It holds the signature that the server must
/// return.
pub(crate) struct Proven/*>ClientAwaitingSignature*/(Vec<u8>);

impl Proven {
    /// Checks that the server-final message has the expected signature.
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

/// Returns the value of a SCRAM attribute, or an error if `part` is missing or doesn't start with
/// `prefix`.
fn attribute/*>attribute_value*/<'m>(part: Option<&'m str>, prefix: &str) -> Result<&'m str, Error> {
    let value = part.and_then(|part| part.strip_prefix(prefix));
    value.ok_or_else(|| Error::malformed(format!("a SASL message lacks the attribute {prefix}")))
}

fn decode/*>decode_base64*/(text: &str) -> Result<Vec<u8>, Error> {
    let decoded = STANDARD.decode(text);
    decoded.map_err(|_| Error::malformed("a SCRAM attribute is not base64"))
}

/// Resolves `=2C` and `=3D` in a SCRAM username to `,` and `=`. Any other `=` is an error.
fn unescape/*>unescape_username*/(name: &str) -> Result<String, Error> {
    let is_escape = |rest: &str| rest.starts_with("2C") || rest.starts_with("3D");
    if name.split('=').skip(1).all(is_escape) {
        Ok(name.replace("=2C", ",").replace("=3D", "="))
    } else {
        Err(Error::malformed("a username must have = written as =3D"))
    }
}

/// Returns the bytewise XOR, which is as long as the shorter input.
fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}
