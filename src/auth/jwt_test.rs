//! Tests of JWT verification and of key sets.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD};
use corelog_base::TimestampMs;
use serde_json::{Value, json};

use crate::testing::TestIssuer;
use crate::*;

const NOW: TimestampMs = TimestampMs(1_000_000);
/// The modulus of an RSA key that OpenSSL generated.
const MODULUS: &str = "tb6qICvhg0UdndUqaSt6DqorZyJK_TWVqedkivbh0DC1zHhmBFvQTIwbqf1bHi6AExNJqqr7Z1HaQM7VWfp3aTqQ2MjdwUxw\
    FosboplndxrJihe3VwNbZxGUUO3F3Xa3vG7A_TfohMft_DZ0_dQ-06XQwYXcXjsMD_SYwgZTEhb6iyhHmO0-ieEpKAttThz_\
    9Rdl7IcB8WKAxTKOaQUr3VPzFMSCb2YPRzQXL8_SSnoyb_bzbVJKk80RVknd3NBgHq5AqOgIoyAotFmNB9DvbCXpDK1XQgbW\
    4wBe4Q9v6_zKRlKmxCa4gYWaW_LYA47Rc_DD42-604m55PkfY2S9Vw";
/// A token for the user `billing`, which OpenSSL signed with the key of [`MODULUS`].
const RS256_TOKEN: &str = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJodHRwczovL2lzc3Vlci50ZXN0IiwiYXVkIjoiY29yZWxvZyIsInN1YiI6ImJpbGx\
    pbmciLCJleHAiOjIwMDB9.JoNLJGzfXVpdLeLirR8cU7VCbLf44HdfG-UCWijHH7-wTE6eylld_WoqYBVy1-tmfh5cGG7IKe\
    2U56VDIUUqGg8JL0fNF1Kd6UfqpaumTLt_XaMIRTm2sS7jJQZu4ZAqGCunhIWZ16KDdmbVzaj2C56gXz__UWW5Wh-CSsJaex\
    VP-17Jfdas-Q5sB7DyQiZzptQ9tQI9LbMiK0INXFWeVg4RMRFTytRgVgwB_V_e52JJJQQK1X5eGb26c_5dBlcsGurwVVxqiT\
    hGp7PsDidOjhMyjd-IeSl29fM5J65FrGAEJjpVYsAHk__OgnnYsPFF8jkeMTI_osVb2vCaUCuGBA";

fn verifier(keys: &str) -> TokenVerifier {
    let verifier = TokenVerifier::new(TokenRules {
        clock_skew: Duration::from_secs(30),
        ..TestIssuer::rules()
    });
    verifier.set_keys(KeySet::parse(keys.as_bytes()).unwrap());
    verifier
}

/// Verifies `token`, and asserts that the principal or the error message contains `expected`.
fn check(keys: &str, token: &str, expected: &str) {
    let actual = match verifier(keys).verify(token, NOW) {
        Ok(identity) => identity.principal.to_string(),
        Err(error) => error.to_string(),
    };
    assert!(actual.contains(expected), "{actual}, and not {expected}");
}

fn valid_claims() -> Value {
    json!({"iss": TestIssuer::ISSUER, "aud": "corelog", "sub": "billing", "exp": 2000})
}

#[test]
fn issuer_audience_and_times_are_all_checked() {
    let issuer = TestIssuer::new(1);
    for (claim, value, expected) in [
        ("iss", json!("https://other.test"), "another issuer"),
        ("iss", Value::Null, "another issuer"),
        ("aud", json!(["other", "corelog"]), "User:billing"),
        ("aud", json!("other"), "another audience"),
        ("aud", json!([]), "another audience"),
        ("aud", Value::Null, "another audience"),
        ("exp", json!(970.5), "User:billing"),
        ("exp", json!(970), "has expired"),
        ("exp", json!(-1e300), "has expired"),
        ("exp", json!("2000"), "not a number"),
        ("exp", Value::Null, "no expiry"),
        ("nbf", json!(1030), "User:billing"),
        ("nbf", json!(1031), "not valid yet"),
        ("sub", json!(""), "a username has"),
        ("sub", json!(7), "names no user"),
        ("sub", Value::Null, "names no user"),
    ] {
        let mut claims = valid_claims();
        claims[claim] = value;
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        check(&issuer.key_set_json(), &issuer.sign(&json!({"alg": "EdDSA"}), &claims), expected);
    }

    let identity =
        verifier(&issuer.key_set_json()).verify(&issuer.token("a", TimestampMs(2_000_000)), NOW);
    assert_eq!(identity.unwrap().expires, Some(TimestampMs(2_030_000)));
}

#[test]
fn the_key_decides_the_algorithm() {
    let rsa = |extra_fields: &str| {
        format!(r#"{{"keys":[{{"kty":"RSA","n":"{MODULUS}","e":"AQAB"{extra_fields}}}]}}"#)
    };

    check(&rsa(""), RS256_TOKEN, "User:billing");
    check(&rsa(r#","alg":"RS256","use":"sig""#), RS256_TOKEN, "User:billing");
    check(&rsa(r#","alg":"PS256""#), RS256_TOKEN, "signature");

    let claims = URL_SAFE_NO_PAD.encode(valid_claims().to_string());
    let message =
        |alg: &str| format!("{}.{claims}", URL_SAFE_NO_PAD.encode(json!({"alg": alg}).to_string()));
    check(&rsa(""), &format!("{}.", message("none")), "signature");

    // This token is forged by using the public key as an HMAC secret.
    let public = URL_SAFE_NO_PAD.decode(MODULUS).unwrap();
    let forged =
        URL_SAFE_NO_PAD.encode(ScramHash::Sha256.hmac(&public, message("HS256").as_bytes()));
    check(&rsa(""), &format!("{}.{forged}", message("HS256")), "signature");
}

/// The example is from RFC 7515, appendix A.3. An error about the issuer shows that the signature
/// was accepted.
#[test]
fn the_signature_of_the_rfc_passes() {
    let keys = r#"{"keys":[{"kty":"EC","crv":"P-256","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
        "y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;
    let token = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc1\
        9yb290Ijp0cnVlfQ.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
    check(keys, token, "another issuer");
    check(keys, &token.replace("DtEh", "DtEi"), "signature");
}

#[tokio::test]
async fn only_keys_of_the_set_count() {
    let trusted = TestIssuer::new(1);
    let untrusted = TestIssuer::new(2);
    let keys = trusted.key_set_json();
    let untrusted_keys: Value = serde_json::from_str(&untrusted.key_set_json()).unwrap();

    check(
        &keys,
        &untrusted.sign(&json!({"alg": "EdDSA", "kid": "key-1"}), &valid_claims()),
        "signature",
    );
    check(
        &keys,
        &untrusted
            .sign(&json!({"alg": "EdDSA", "jwk": untrusted_keys["keys"][0]}), &valid_claims()),
        "signature",
    );
    check(
        &keys,
        &trusted.sign(&json!({"alg": "EdDSA", "crit": ["b64"]}), &valid_claims()),
        "critical",
    );

    for token in ["", "a.b", "a.b.c", "a.b.c.d.e"] {
        check(&keys, token, "not a signed JWT");
    }

    let verifier = verifier(&keys);
    let token = untrusted.token("a", TimestampMs(2_000_000));
    assert!(verifier.verify(&token, NOW).is_err());
    verifier.wait_for_unknown_key().await;

    verifier.set_keys(KeySet::parse(untrusted.key_set_json().as_bytes()).unwrap());
    assert!(verifier.verify(&token, NOW).is_ok());
    assert!(verifier.verify(&trusted.token("a", TimestampMs(2_000_000)), NOW).is_err());
}

#[test]
fn a_login_lasts_while_the_key_set_has_its_key_under_any_id() {
    let [signer, other] = [1, 2].map(TestIssuer::new);
    let tokens = std::sync::Arc::new(signer.verifier());
    let identity = tokens.verify(&signer.token("a", TimestampMs(2_000_000)), NOW).unwrap();
    let verifiers = CredentialVerifiers { tokens: Some(tokens.clone()), ..Default::default() };

    for (keys, is_removed) in [
        (signer.key_set_json(), false),
        (signer.key_set_json().replace("key-1", "renamed"), false),
        (other.key_set_json(), true),
        (other.key_set_json().replace("key-2", "key-1"), true),
    ] {
        tokens.set_keys(KeySet::parse(keys.as_bytes()).unwrap());
        assert_eq!(verifiers.has_removed_key_of(&identity), is_removed, "{keys}");
    }
}

#[test]
fn a_key_set_needs_a_public_signing_key() {
    let rsa = |extra_fields: &str| {
        format!(r#"{{"kty":"RSA","n":"{MODULUS}","e":"AQAB",{extra_fields}}}"#)
    };
    let unusable_keys = [
        r#"{"kty":"oct","k":"c2VjcmV0"}"#.to_owned(),
        r#"{"kty":"future"}"#.to_owned(),
        rsa(r#""use":"enc""#),
        rsa(r#""alg":"HS256""#),
        rsa(r#""key_ops":["encrypt"]"#),
    ]
    .join(",");
    let parse = |keys: &str| KeySet::parse(format!(r#"{{"keys":[{keys}]}}"#).as_bytes());

    assert!(parse(&unusable_keys).unwrap_err().to_string().contains("has 0 public"));
    assert!(parse(&format!("{unusable_keys},{}", rsa(r#""kid":"a""#))).is_ok());
    assert!(KeySet::parse(b"<html>").is_err());
}

#[test]
fn a_key_may_have_leading_zeros_padding_and_either_alphabet() {
    let modulus = URL_SAFE_NO_PAD.decode(MODULUS).unwrap();
    for engine in [URL_SAFE_NO_PAD, URL_SAFE, STANDARD] {
        for (prefix, expected) in
            [(&[][..], "User:billing"), (&[0], "User:billing"), (&[1], "signature")]
        {
            let n = engine.encode([prefix, &modulus].concat());
            let keys = json!({"keys": [{"kty": "RSA", "n": n, "e": engine.encode([0, 1, 0, 1])}]});
            check(&keys.to_string(), RS256_TOKEN, expected);
        }
    }
}
