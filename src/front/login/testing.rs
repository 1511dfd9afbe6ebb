//! For tests: a node whose listeners require a login, and its users.

use std::sync::Arc;
use std::time::Duration;

use corelog_auth::testing::TestIssuer;
use corelog_auth::{Credentials, Hash};
use corelog_base::TimestampMs;
use corelog_cluster::{PolicyRequest, ScramMechanism, UserChange};

use super::stored_credentials;
use crate::node::{Node, check_door};
use crate::{Options, Sasl};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// With the stored users `alice` and `bob`, the configured user `carol`, and an issuer of tokens.
pub(crate) fn check<Fut>(
    change: impl FnOnce(&mut Sasl, &mut Options),
    test: impl FnOnce(Node) -> Fut + 'static,
) where
    Fut: Future<Output = ()> + 'static,
{
    let (mut sasl, mut options) = (Sasl::default(), Options::default());
    sasl.verifiers.passwords.insert("carol", &"secret".into());
    sasl.verifiers.tokens = Some(Arc::new(TestIssuer::new(1).verifier()));
    change(&mut sasl, &mut options);
    options.sasl = Some(Arc::new(sasl));
    check_door(options, |node| async move {
        set_password(&node, "alice", Some("secret")).await;
        set_password(&node, "bob", Some("secret")).await;
        test(node).await;
    });
}

/// None deletes the user.
pub(crate) async fn set_password(node: &Node, name: &str, password: Option<&str>) {
    let change = UserChange {
        name: name.into(),
        set: password.map_or(Vec::new(), |password| {
            stored_credentials(&password.into(), b"some salt")
        }),
        delete: ScramMechanism::ALL
            .into_iter()
            .filter(|_| password.is_none())
            .collect(),
    };
    let changed = node
        .broker(0)
        .change_policy(PolicyRequest::AlterUsers(vec![change]), 10 * SECOND)
        .await;
    assert!(changed.iter().all(Result::is_ok), "{changed:?}");
}

pub(crate) fn plain(user: &str, password: &str) -> Credentials {
    let (user, password) = (user.into(), password.into());
    Credentials::Plain { user, password }
}

pub(crate) fn scram(hash: Hash, user: &str, password: &str) -> Credentials {
    let (user, password) = (user.into(), password.into());
    Credentials::Scram {
        hash,
        user,
        password,
    }
}

/// A token that expires in about so many seconds.
pub(crate) fn bearer(node: &Node, user: &str, seconds: i64) -> Credentials {
    let expires = TimestampMs(node.runtime().wall().0 + seconds * 1000);
    Credentials::Bearer {
        token: TestIssuer::new(1).token(user, expires).into(),
        extensions: Vec::new(),
    }
}
