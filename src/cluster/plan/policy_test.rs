//! Users, ACLs and quotas from the request to the image, and through snapshots.

use super::*;
use crate::testing::{apply, cluster, forming_cluster, voter};
use crate::{
    Acl, AclOperation, ClusterId, ErrorKind, PatternType, Permission, QuotaChange, QuotaEntity,
    QuotaKind, QuotaName, ResourceType, ScramMechanism, UserChange, UserCredential, decode,
    decode_policy_request, encode, encode_policy_request,
};

/// Plans and applies a request, and returns the number of records. Checks that the request and its
/// records survive encoding.
fn submit(image: &mut MetadataImage, request: PolicyRequest) -> Result<usize, ErrorKind> {
    let decoded = decode_policy_request(&encode_policy_request(&request)).unwrap();
    assert_eq!(format!("{decoded:?}"), format!("{request:?}"));
    let records = plan_policy(image, &decoded, 0).map_err(|error| error.kind)?;
    assert_eq!(plan_policy(image, &request, 0).unwrap(), records);
    assert_eq!(decode(&encode(&records)).unwrap(), records);
    let _ = apply(image, &records);
    Ok(records.len())
}

fn credential(mechanism: ScramMechanism, iterations: u32) -> UserCredential {
    let [stored, server] = [171, 205].map(|byte| vec![byte; mechanism.key_bytes()]);
    UserCredential::new(mechanism, iterations, &[239], &stored, &server)
}

fn user(name: &str, set: &[UserCredential], delete: &[ScramMechanism]) -> PolicyRequest {
    PolicyRequest::AlterUsers(vec![UserChange {
        name: name.into(),
        set: set.to_vec(),
        delete: delete.to_vec(),
    }])
}

fn acl(name: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Prefixed,
        name: name.into(),
        principal: "User:ann".into(),
        host: "192.0.2.0/24".into(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    }
}

fn first_user() -> PolicyRequest {
    PolicyRequest::FirstUser {
        name: "admin".into(),
        credentials: ScramMechanism::ALL.map(|m| credential(m, 4096)).to_vec(),
        acls: vec![acl("a")],
    }
}

/// Returns a request for the entity (user, client id). `-` omits a name, and `*` is the default.
fn quota(names: [&str; 2], kind: QuotaKind, value: Option<f64>) -> PolicyRequest {
    let [user, client_id] = names.map(|name| match name {
        "-" => None,
        "*" => Some(QuotaName::Default),
        _ => Some(QuotaName::Named(name.into())),
    });

    PolicyRequest::AlterQuotas {
        changes: vec![QuotaChange {
            entity: QuotaEntity { user, client_id, ip: None },
            values: vec![(kind, value)],
        }],
        validate_only: false,
    }
}

#[test]
fn a_forming_cluster_refuses_with_the_reason() {
    let error = plan_policy(&forming_cluster(), &first_user(), 0).unwrap_err();
    assert_eq!(error.kind, ErrorKind::FeatureLevelTooLow);
    assert!(error.message.contains("once all its nodes have started"));
}

#[test]
fn a_user_exists_while_it_has_a_credential() {
    use ScramMechanism::{Sha256, Sha512};

    let image = &mut cluster(1);
    let short = [credential(Sha256, 4096)];
    let long = [credential(Sha512, 16384)];

    for refused in [
        user("", &short, &[]),
        user(&"n".repeat(256), &short, &[]),
        user("ann", &[credential(Sha256, 4095)], &[]),
        user("ann", &[credential(Sha256, 16385)], &[]),
        user("ann", &[UserCredential::new(Sha256, 4096, b"s", b"k", b"k")], &[]),
    ] {
        assert_eq!(submit(image, refused), Err(ErrorKind::UnacceptableCredential));
    }
    assert!(!image.users().has_ever_had_user());

    assert_eq!(submit(image, user("ann", &long, &[])), Ok(1));
    assert_eq!(submit(image, user("ann", &long, &[])), Ok(0));

    let missing = submit(image, user("ann", &short, &[Sha256]));
    assert_eq!(missing, Err(ErrorKind::UnknownCredential));

    assert_eq!(submit(image, user("ann", &short, &[])), Ok(1));
    assert_eq!(submit(image, user("ann", &[], &[Sha512])), Ok(1));
    assert_eq!(image.users().credentials_of("ann"), short);

    assert_eq!(submit(image, user("ann", &[], &[Sha256])), Ok(1));
    assert_eq!(image.users().iter().len(), 0);

    // Neither the deletion nor a snapshot brings the first administrator back.
    let mut restored = MetadataImage::default();
    let _ = apply(&mut restored, &decode(&encode(&[image.snapshot()])).unwrap());
    assert_eq!(submit(&mut restored, first_user()), Ok(0));
}

/// Ties the password of `admin` to an authority, as a starting node does.
fn start_under(image: &mut MetadataImage, authority: &str) {
    if let Some(request) = image.password_authority_request("admin", authority) {
        submit(image, request).unwrap();
    }
}

#[test]
fn a_password_ends_with_its_authority_and_is_replaced_once() {
    let image = &mut cluster(1);
    let credential_count = |image: &MetadataImage| image.users().credentials_of("admin").len();
    submit(image, first_user()).unwrap();
    submit(image, PolicyRequest::DeleteAcls(vec![acl("a")])).unwrap();

    for (authority, expected) in [("old", 2), ("old", 2), ("new", 0), ("newer", 0)] {
        start_under(image, authority);
        assert_eq!(credential_count(image), expected, "{authority}");
    }

    // The revoked ACL doesn't come back, and a node that starts later changes nothing.
    submit(image, first_user()).unwrap();
    start_under(image, "newer");
    assert_eq!((credential_count(image), image.acls().len()), (2, 0));
    assert_eq!(submit(image, first_user()), Ok(0));
}

#[test]
fn a_new_authority_undoes_no_change_of_the_operator() {
    let image = &mut cluster(1);
    submit(image, first_user()).unwrap();
    start_under(image, "first");

    start_under(image, "second");
    submit(image, user("admin", &[credential(ScramMechanism::Sha256, 8192)], &[])).unwrap();
    assert_eq!(submit(image, first_user()), Ok(0));

    submit(image, user("admin", &[], &[ScramMechanism::Sha256])).unwrap();
    start_under(image, "third");
    assert_eq!(submit(image, first_user()), Ok(0));
}

#[test]
fn acls_are_created_and_deleted_once() {
    let image = &mut cluster(1);
    let create = |acl| PolicyRequest::CreateAcls(vec![acl]);
    let delete = |acl| PolicyRequest::DeleteAcls(vec![acl]);

    let from = |host: &str| Acl { host: host.into(), ..acl("a") };
    let hosts = ["", "192.0.2.0/33", "a/8", "::ffff:192.0.2.0/120"].map(from);
    for refused in [acl(""), acl(&"n".repeat(2049))].into_iter().chain(hosts) {
        assert_eq!(submit(image, create(refused)), Err(ErrorKind::InvalidRequest));
    }

    for (request, records, revision) in [
        (create(acl("a")), 1, 1),
        (create(acl("a")), 0, 1),
        (delete(acl("b")), 0, 1),
        (delete(acl("a")), 1, 2),
    ] {
        assert_eq!(submit(image, request), Ok(records));
        assert_eq!(image.acls().revision(), revision);
    }
    assert!(image.acls().is_empty());
}

#[test]
fn the_most_specific_quota_of_each_kind_applies() {
    let image = &mut cluster(1);
    let entities = ["ann", "*", "-"].map(|user| ["app", "*", "-"].map(|client| [user, client]));
    let entities = || entities.as_flattened()[..8].iter().zip(1..);

    for (names, limit) in entities() {
        let set = quota(*names, QuotaKind::Fetch, Some(f64::from(limit)));
        assert_eq!(submit(image, set), Ok(1));
    }
    let other_kind = quota(["-", "*"], QuotaKind::Request, Some(0.5));
    assert_eq!(submit(image, other_kind), Ok(1));

    for (names, limit) in entities() {
        let [None, Some(fetch), Some(request), None, None] = image.quotas().resolve("ann", "app")
        else {
            panic!("two kinds are set");
        };

        assert_eq!((fetch.limit, request.limit), (f64::from(limit), 0.5));
        let shared = [fetch.is_per_user, fetch.is_per_client_id];
        assert_eq!(shared, names.map(|name| name != "-"));
        assert_eq!(submit(image, quota(*names, QuotaKind::Fetch, None)), Ok(1));
    }
    assert_eq!(image.quotas().iter().count(), 1);

    for wrong in [0.0, -1.0, 1.5, 1e19, f64::NAN, f64::INFINITY] {
        let set = quota(["ann", "-"], QuotaKind::Produce, Some(wrong));
        assert_eq!(submit(image, set), Err(ErrorKind::InvalidRequest));
    }
}

#[test]
fn an_entry_is_compared_and_set() {
    let image = &mut cluster(1);
    let set = |expected: Option<u8>, value: Option<u8>| {
        PolicyRequest::set_entry("k", expected.map(|b| vec![b]), value.map(|b| vec![b]))
    };

    assert_eq!(submit(image, set(None, Some(1))), Ok(1));
    assert_eq!(submit(image, set(None, Some(1))), Ok(0));
    assert_eq!(submit(image, set(None, Some(2))), Err(ErrorKind::Conflict));
    assert_eq!(submit(image, set(Some(1), None)), Ok(1));

    let large = PolicyRequest::set_entry("k", None, Some(vec![0; 64 << 10]));
    assert_eq!(submit(image, large), Err(ErrorKind::PolicyViolation));
}

#[test]
fn users_and_quotas_are_bounded() {
    let credentials = [credential(ScramMechanism::Sha256, 4096)];
    let users = |name: &str| user(name, &credentials, &[]);
    let quotas = |name: &str| quota([name, "-"], QuotaKind::Fetch, Some(1.0));

    for request in [&users as &dyn Fn(&str) -> PolicyRequest, &quotas] {
        let mut image = cluster(1);
        for n in 0..10_000 {
            let records = plan_policy(&image, &request(&n.to_string()), 0);
            let _ = apply(&mut image, &records.unwrap());
        }

        assert_eq!(submit(&mut image, request("more")), Err(ErrorKind::PolicyViolation));
        assert_eq!(submit(&mut image, request("7")), Ok(0));
    }
}

#[test]
fn all_survives_a_snapshot_and_a_recovery_and_no_secret_prints() {
    let mut image = cluster(3);
    for request in [
        first_user(),
        PolicyRequest::CreateAcls(vec![acl("b")]),
        PolicyRequest::DeleteAcls(vec![acl("b")]),
        quota(["ann", "*"], QuotaKind::Mutation, Some(0.25)),
        PolicyRequest::set_entry("token", None, Some(vec![171])),
    ] {
        let text = format!("{request:?}");
        assert!(!text.contains("171"), "{text}");
        assert!(submit(&mut image, request).unwrap() > 0);
    }

    let recovered =
        image.single_node_snapshot(ClusterId([6; 16]), voter(0), 0, Vec::new(), |_| None);
    for record in [image.snapshot(), recovered] {
        let mut restored = MetadataImage::default();
        let _ = apply(&mut restored, &decode(&encode(&[record])).unwrap());
        assert_eq!(restored.policy(), image.policy());
        assert_eq!(restored.acls().revision(), 3);
    }

    let text = format!("{:?}", image.policy());
    assert!(["171", "205", "239"].iter().all(|b| !text.contains(b)));
}

#[test]
fn an_address_has_its_own_rate_or_the_default() {
    let image = &mut cluster(1);
    let address = |text: &str| text.parse().unwrap();
    for (ip, rate) in [(Some(address("192.0.2.1")), 7.0), (None, 2.0)] {
        let change = QuotaChange {
            entity: QuotaEntity::from_address(ip),
            values: vec![(QuotaKind::Connection, Some(rate))],
        };

        let request = PolicyRequest::AlterQuotas { changes: vec![change], validate_only: false };
        assert_eq!(submit(image, request), Ok(1));
    }

    let mut restored = MetadataImage::default();
    let _ = apply(&mut restored, &decode(&encode(&[image.snapshot()])).unwrap());
    let rates = ["::ffff:192.0.2.1", "192.0.2.2"]
        .map(|text| restored.quotas().connection_rate(address(text)));
    assert_eq!(rates, [Some(7.0), Some(2.0)]);

    let for_user = quota(["ann", "-"], QuotaKind::Connection, Some(1.0));
    assert_eq!(submit(image, for_user), Err(ErrorKind::InvalidRequest));
}
