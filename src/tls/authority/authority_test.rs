//! Tests of node certificates, join tokens, the security directory and the authority's rotation.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use corelog_base::{NodeId, TimestampMs};
use secrecy::ExposeSecret;

use super::*;
use crate::now;

const MEMBER: Holder = Holder::Member(Membership {
    node: NodeId(7),
    replica: 9,
    incarnation: u64::MAX - 1,
});

/// Returns the specification of a certificate for `holder`, with three valid hosts and an invalid
/// one.
fn order/*>spec_for*/(holder: Holder) -> Order {
    Order {
        holder,
        hosts: ["A.example.", "10.0.0.1", "::1", "no name"]
            .map(String::from)
            .into(),
        lifetime: Duration::from_secs(1000),
    }
}

fn after/*>seconds_from_now*/(seconds: i64) -> TimestampMs {
    TimestampMs(now().0 + seconds * 1000)
}

#[test]
fn only_a_valid_certificate_of_this_authority_makes_a_node() {
    let trusted = Authority::generate(now()).unwrap();
    let foreign = Authority::generate(now()).unwrap();
    let holder = |issuer: &Authority, holder, issued_at| {
        let key = issuer.issue(&order(holder), issued_at).unwrap();
        trusted.anchor().holder(key.identity.chain())
    };
    for issued in [
        Holder::Other,
        Holder::Blank,
        Holder::Applicant,
        Holder::Operator,
        MEMBER,
    ] {
        assert_eq!(holder(&trusted, issued, now()), issued);
        assert_eq!(holder(&foreign, issued, now()), Holder::Other);
        assert_eq!(holder(&trusted, issued, after(-1010)), Holder::Other);
    }
    assert_eq!(trusted.anchor().holder(&[]), Holder::Other);
}

#[test]
fn a_certificate_is_kept_until_it_lacks_something_or_half_its_life_is_over() {
    let authority = Authority::generate(now()).unwrap();
    let spec = order(MEMBER);
    let identity = authority.issue(&spec, now()).unwrap().identity;
    assert_eq!(identity.certificate().dns_names, ["a.example"]);
    assert_eq!(identity.certificate().addresses.len(), 2);
    assert!(spec.is_met_by(&identity, now()));
    assert!(!spec.is_met_by(&identity, after(1010)));
    assert!(!order(Holder::Blank).is_met_by(&identity, now()));
    for host in ["b.example", "10.0.0.2"] {
        let mut extended = spec.clone();
        extended.hosts.push(host.into());
        assert!(!extended.is_met_by(&identity, now()), "{host}");
    }
    assert!(!spec.is_due(&identity, after(300)));
    assert!(spec.is_due(&identity, after(510)));
    let shorter = Order {
        lifetime: Duration::from_secs(10),
        ..spec
    };
    assert!(shorter.is_due(&identity, now()));
}

#[test]
fn a_token_works_on_every_node_until_it_expires() {
    let first = Authority::generate(now()).unwrap();
    let second = Authority::from_pem(first.pem().expose_secret().as_bytes()).unwrap();
    let expires = after(60);
    let text = first.token(expires, None).text();
    let token: Token = format!("{}\n", text.expose_secret()).parse().unwrap();
    assert_eq!(second.check(&token, now()), Ok(()));
    let late = second.check(&token, expires);
    assert_eq!(late, Err(TokenRefusal::Expired(expires)));
    let foreign = Authority::generate(now()).unwrap();
    assert_eq!(foreign.check(&token, now()), Err(TokenRefusal::Foreign));
    assert!(format!("{token:?}").contains("REDACTED"));
}

#[test]
fn no_altered_token_is_accepted() {
    let authority = Authority::generate(now()).unwrap();
    let text = authority.token(after(60), 2.try_into().ok()).text();
    let text = text.expose_secret();
    for position in 0..text.len() {
        let replacement = if &text[position..=position] == "A" { "B" } else { "A" };
        let changed = format!("{}{replacement}{}", &text[..position], &text[position + 1..]);
        for altered in [&changed, &text[..position]] {
            assert_eq!(altered.parse::<Token>().err(), Some(TokenRefusal::Altered));
        }
    }
    // The fingerprint is public, and the checksum needs no key.
    let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, b"a guess");
    let forged = Token::sign(&key, authority.anchor().fingerprint(), after(60), None);
    let forged = forged.text().expose_secret().parse().unwrap();
    assert_eq!(authority.check(&forged, now()), Err(TokenRefusal::Altered));
}

#[test]
fn secrets_are_for_the_owner_and_are_never_replaced() {
    let temp = tempfile::tempdir().unwrap();
    let dir = Directory::at(temp.path().join("zürich"));
    let _lock = dir.lock().unwrap();
    assert!(dir.lock().unwrap_err().contains("in use"));
    assert!(dir.authority().unwrap().is_none() && !dir.has_authority());
    // Simulate the temporary file that a killed process leaves.
    fs::write(dir.path().join("authority.key.new"), "half").unwrap();
    dir.create_admin().unwrap();
    let password = fs::read_to_string(dir.admin_password()).unwrap();
    dir.create_admin().unwrap();
    let properties = fs::read_to_string(dir.client_properties()).unwrap();
    assert!(properties.contains(&format!("password=\"{}\";", password.trim())));
    assert!(properties.contains("z\\u00fcrich/authority.pem\n"));
    let authority = Authority::generate(now()).unwrap();
    let key = authority.issue(&order(MEMBER), now()).unwrap();
    dir.store_authority(&authority.into()).unwrap();
    dir.store_node_key(&key).unwrap();
    for path in [
        dir.authority_key(),
        dir.node_key_store(),
        dir.admin_password(),
        dir.client_properties(),
    ] {
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{path:?}");
    }
    let anchor = Anchor::from_pem(&fs::read(dir.authority_certificate()).unwrap()).unwrap();
    assert_eq!(anchor.holder(dir.node_key().unwrap().chain()), MEMBER);
    fs::write(dir.client_properties(), "mine").unwrap();
    assert!(dir.create_admin().unwrap_err().contains("exists already"));
    dir.delete_keys().unwrap();
    assert!(dir.authority().unwrap().is_none() && dir.has_authority());
}

#[test]
fn a_corrupt_authority_is_an_error_and_not_a_missing_one() {
    let temp = tempfile::tempdir().unwrap();
    let dir = Directory::at(temp.path());
    let first = Authority::generate(now()).unwrap();
    let second = Authority::generate(now()).unwrap();
    let mixed = second.anchor().pem() + first.pem().expose_secret();
    for (text, expected) in [
        (String::new(), "no certificate"),
        (first.anchor().pem(), "no key"),
        (mixed, "doesn't belong"),
    ] {
        fs::write(dir.authority_key(), text).unwrap();
        let message = dir.authority().map(drop).unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn nodes_that_are_one_step_apart_trust_each_other_and_no_step_is_skipped() {
    let round_trip = |keys: Result<KeyRing, String>| {
        KeyRing::from_pem(keys.unwrap().pem().expose_secret().as_bytes()).unwrap()
    };
    let first = KeyRing::from(Authority::generate(now()).unwrap());
    let successor = || first.signer().successor(now()).unwrap();
    let added = round_trip(first.add(successor()));
    let new = added.next().unwrap().anchor().fingerprint().to_string();
    let reissued = round_trip(round_trip(added.add(successor())).reissue(&new));
    let dropped = round_trip(reissued.drop_old(&new));
    assert!(first.reissue(&new).is_err() && added.drop_old(&new).is_err());
    assert!(reissued.add(successor()).is_err());
    assert!(dropped.knows(first.signer().anchor().fingerprint()));
    let steps = [&first, &added, &reissued, &dropped];
    let trusts = steps.map(|keys| {
        let trusted = TrustList::of(keys.signer().anchor());
        trusted.replace(keys.anchors());
        steps.map(|other| {
            let key = other.signer().issue(&order(MEMBER), now()).unwrap();
            u8::from(trusted.holder(key.identity.chain()) == MEMBER)
        })
    });
    assert_eq!(trusts, [[1, 1, 0, 0], [1; 4], [1; 4], [0, 0, 1, 1]]);
}

#[test]
fn a_move_reads_all_files_first_and_leaves_those_of_an_operator() {
    let source = tempfile::tempdir().unwrap();
    let destination = tempfile::tempdir().unwrap();
    let dir = Directory::at(source.path());
    let keys = KeyRing::from(Authority::generate(now()).unwrap());
    dir.store_authority(&keys).unwrap();
    let operator_file = dir.client_properties();
    let unreadable = dir.node_address();
    fs::write(&operator_file, "mine").unwrap();
    fs::create_dir(&unreadable).unwrap();
    assert!(dir.move_files(destination.path()).is_err());
    assert_eq!(fs::read_dir(destination.path()).unwrap().count(), 0);
    fs::remove_dir(unreadable).unwrap();
    for _ in 0..2 {
        dir.move_files(destination.path()).unwrap();
        assert!(!operator_file.is_symlink() && source.path().join("authority.key").is_symlink());
        assert_eq!(fs::read_to_string(dir.client_properties()).unwrap(), "mine");
    }
}
