//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use std::collections::BTreeSet;

use corelog_auth::Hash;
use corelog_cluster::{Credential, PolicyRequest, ScramMechanism, UserChange, repeated};
use corelog_front::Reply;
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult, ErrorCode,
    ScramCredential, ScramCredentialDeletion, ScramCredentialUpsertion,
};

use super::policy::{change, check_count, each_told, refusal};

/// About what a user takes in a response, decoded and encoded.
const USER_BYTES: u64 = 512;

pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeUserScramCredentialsRequest::decode(call.version, call.body())?;
    let asked = request.users.unwrap_or_default();
    let broker = &call.context.broker;
    let names = || asked.iter().map(|user| user.name);
    let count = match asked.len() {
        0 => broker.image(|image| image.users().iter().len()),
        named => named,
    };
    if let Err(fault) = check_count(asked.len()) {
        return Ok(call.reply(&DescribeUserScramCredentialsResponse {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
            ..Default::default()
        }));
    }
    let bytes = count as u64 * USER_BYTES + call.body().len() as u64;
    let credit = call.session.pools().take_work(bytes).await;
    let users = broker.image(|image| {
        let users = image.users();
        let mut seen = BTreeSet::new();
        let own =
            |(name, credentials): (&str, &[Credential])| (name.to_owned(), credentials.to_vec());
        let named = names().filter(|name| seen.insert(*name));
        if asked.is_empty() {
            users.iter().map(own).collect::<Vec<_>>()
        } else {
            named.map(|name| own((name, users.of(name)))).collect()
        }
    });
    let repeated = repeated(names());
    let results = users.iter().map(|(name, credentials)| {
        let refused = |error_code, why| DescribeUserScramCredentialsResult {
            user: name,
            error_code,
            error_message: Some(why),
            ..Default::default()
        };
        match credentials.as_slice() {
            _ if repeated.contains(name.as_str()) => {
                refused(ErrorCode::DUPLICATE_RESOURCE, "the user is named twice")
            }
            [] => refused(ErrorCode::RESOURCE_NOT_FOUND, "there is no such user"),
            all => DescribeUserScramCredentialsResult {
                user: name,
                credential_infos: infos(all).into(),
                ..Default::default()
            },
        }
    });
    let response = DescribeUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    };
    Ok(call.reply(&response).holding(credit))
}

pub(in super::super) async fn alter(call: &Call) -> Result<Reply, Malformed> {
    let request = AlterUserScramCredentialsRequest::decode(call.version, call.body())?;
    // A user that is named twice gets one result.
    let mut seen = BTreeSet::new();
    let names: Vec<&str> = named(&request).filter(|name| seen.insert(*name)).collect();
    let outcomes = match check_count(request.deletions.len() + request.upsertions.len()) {
        Ok(()) => Ok(change(call, parts(&request), PolicyRequest::AlterUsers).await),
        Err(fault) => Err(fault),
    };
    let results = names.iter().zip(each_told(&outcomes, names.len()));
    let results =
        results.map(
            |(user, (error_code, error_message))| AlterUserScramCredentialsResult {
                user,
                error_code,
                error_message,
            },
        );
    Ok(call.reply(&AlterUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    }))
}

fn named<'a>(request: &AlterUserScramCredentialsRequest<'a>) -> impl Iterator<Item = &'a str> {
    let deleted = request.deletions.iter().map(|asked| asked.name);
    deleted.chain(request.upsertions.iter().map(|asked| asked.name))
}

/// One per user.
fn parts(request: &AlterUserScramCredentialsRequest<'_>) -> Vec<Result<UserChange, Fault>> {
    if let Some(both) = twins(request) {
        return vec![Ok(both)];
    }
    let repeated = repeated(named(request));
    let mut seen = BTreeSet::new();
    let deletions = request.deletions.iter().map(|asked| deletion(&asked));
    let changes = deletions.chain(request.upsertions.iter().map(|asked| upsertion(&asked)));
    let parts = named(request)
        .zip(changes)
        .filter(|(name, _)| seen.insert(*name));
    let parts = parts.map(|(name, change)| {
        let change = change?;
        change.check().map_err(refusal)?;
        let why = "a request changes one credential per user: send one request per mechanism";
        if repeated.contains(name) {
            Err(Fault::new(ErrorCode::DUPLICATE_RESOURCE, why))
        } else {
            Ok(change)
        }
    });
    parts.collect()
}

/// corelog's own client sets both credentials in one request, so the user never lacks one of them.
fn twins(request: &AlterUserScramCredentialsRequest<'_>) -> Option<UserChange> {
    if (request.deletions.len(), request.upsertions.len()) != (0, 2) {
        return None;
    }
    let mut changes = request.upsertions.iter().map(|asked| upsertion(&asked));
    let mut first = changes.next()?.ok()?;
    let second = changes.next()?.ok()?;
    let are_twins = first.name == second.name && first.set.first()?.is_twin_of(second.set.first()?);
    first.set.extend(second.set);
    are_twins.then_some(first)
}

fn infos(credentials: &[Credential]) -> Vec<ScramCredential> {
    let infos = credentials.iter().map(|credential| ScramCredential {
        mechanism: credential.mechanism().number(),
        iterations: i32::try_from(credential.iterations()).unwrap_or(i32::MAX),
    });
    let mut infos: Vec<_> = infos.collect();
    infos.sort_by_key(|info| info.mechanism);
    infos
}

fn deletion(asked: &ScramCredentialDeletion<'_>) -> Result<UserChange, Fault> {
    let mut change = no_change(asked.name)?;
    change.delete.push(mechanism(asked.mechanism)?);
    Ok(change)
}

/// As in Kafka, a wrong name is told before any other fault.
fn no_change(name: &str) -> Result<UserChange, Fault> {
    let change = UserChange {
        name: name.to_owned(),
        set: Vec::new(),
        delete: Vec::new(),
    };
    change.check().map_err(refusal)?;
    Ok(change)
}

/// The salted password is enough to log in. Only the keys that follow from it leave this function.
fn upsertion(asked: &ScramCredentialUpsertion<'_>) -> Result<UserChange, Fault> {
    let mut change = no_change(asked.name)?;
    let mechanism = mechanism(asked.mechanism)?;
    let name = mechanism.name();
    let bytes = mechanism.key_bytes();
    if asked.salted_password.len() != bytes {
        let why = format!("a salted password of {name} has {bytes} bytes");
        return Err(Fault::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, why));
    }
    let hash = match mechanism {
        ScramMechanism::Sha256 => Hash::Sha256,
        ScramMechanism::Sha512 => Hash::Sha512,
    };
    let salt = asked.salt;
    let iterations = u32::try_from(asked.iterations).unwrap_or(0);
    let keys = corelog_auth::Credential::from_salted_password(
        hash,
        asked.salted_password,
        salt,
        iterations,
    );
    let credential = Credential::new(
        mechanism,
        iterations,
        salt,
        &keys.stored_key,
        &keys.server_key,
    );
    change.set.push(credential);
    Ok(change)
}

fn mechanism(number: i8) -> Result<ScramMechanism, Fault> {
    ScramMechanism::of_number(number).ok_or_else(|| {
        let why = "the mechanism is neither SCRAM-SHA-256 nor SCRAM-SHA-512";
        Fault::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, why)
    })
}
