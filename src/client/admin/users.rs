//! Users: the SCRAM credentials that a cluster keeps (KIP-554).

use std::time::Duration;

use corelog_auth::{
    ExposeSecret, ITERATIONS_MIN, ScramHash, SecretString, random_salt, salted_password,
};
use corelog_wire::kafka::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ErrorCode,
    ScramCredentialDeletion, ScramCredentialUpsertion, ScramUser,
};

use crate::error::check_code;
use crate::{Client, Error};

/// A user with SCRAM credentials.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ScramUserInfo {
    pub name: String,
    /// The hash function and iteration count of each of the user's SCRAM mechanisms.
    pub credentials: Vec<(ScramHash, i32)>,
}

impl Client {
    /// Lists all SCRAM users, sorted by name.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request.
    pub async fn users(&self) -> Result<Vec<ScramUserInfo>, Error> {
        self.describe_users(None).await
    }

    /// Describes one SCRAM user. Returns `None` if it doesn't exist.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request.
    pub async fn user(&self, name: &str) -> Result<Option<ScramUserInfo>, Error> {
        Ok(self.describe_users(Some(name)).await?.pop())
    }

    /// Describes the user `name`, or all users, sorted by name. Omits unknown mechanisms.
    async fn describe_users(&self, name: Option<&str>) -> Result<Vec<ScramUserInfo>, Error> {
        // Kafka 4.4 never responds to an unauthorized request that has null here. An empty list
        // also means all users.
        let users = Some(name.map(|name| ScramUser { name }).into_iter().collect());
        let request = DescribeUserScramCredentialsRequest { users };
        let reply = self.with_retries(|| self.call_any_broker(&request)).await?;

        let response: DescribeUserScramCredentialsResponse<'_> = reply.decode()?;
        check_code(response.error_code, response.error_message, || "list the users".to_owned())?;

        let mut users = Vec::new();
        let results = response.results.iter();
        for result in results.filter(|result| result.error_code != ErrorCode::RESOURCE_NOT_FOUND) {
            check_code(result.error_code, result.error_message, || {
                format!("describe user '{}'", result.user)
            })?;

            let supported = result.credential_infos.iter().filter_map(|info| {
                Some((ScramHash::from_mechanism_code(info.mechanism)?, info.iterations))
            });
            let mut credentials: Vec<_> = supported.collect();
            credentials.sort_by_key(|(hash, _)| hash.mechanism_code());
            let name = result.user.to_owned();
            users.push(ScramUserInfo { name, credentials });
        }

        users.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(users)
    }

    /// Creates a user, or changes its password, for the SCRAM mechanisms with these hashes. The
    /// password itself is not sent, but the salted password is enough to log in, so use TLS.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request. Some mechanisms may already have
    /// the new password.
    pub async fn set_password(
        &self,
        name: &str,
        password: &SecretString,
        hashes: &[ScramHash],
    ) -> Result<(), Error> {
        let context = format!("set the password of user '{name}'");
        // By the common salt, corelog recognises that the credentials belong to one password, and
        // end together.
        let salt = random_salt();
        let derive = |hash: &ScramHash| {
            (hash.mechanism_code(), salted_password(*hash, password, &salt, ITERATIONS_MIN))
        };
        let derived: Vec<_> = hashes.iter().map(derive).collect();

        let upsertions = derived.iter().map(|(mechanism, salted)| ScramCredentialUpsertion {
            name,
            mechanism: *mechanism,
            iterations: ITERATIONS_MIN.cast_signed(),
            salt: &salt,
            salted_password: salted.expose_secret(),
        });
        let mut request = AlterUserScramCredentialsRequest {
            upsertions: upsertions.clone().collect(),
            ..Default::default()
        };
        match self.alter_credentials(&request, &context).await {
            Err(error) if error.code() == Some(ErrorCode::DUPLICATE_RESOURCE) => {}
            outcome => return outcome,
        }

        // Kafka takes one credential per user and request.
        for upsertion in upsertions {
            request.upsertions = vec![upsertion].into();
            self.alter_credentials(&request, &context).await?;
        }
        Ok(())
    }

    /// Deletes all credentials of a user. Its ACLs and quotas stay.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request.
    pub async fn delete_user(&self, user: &ScramUserInfo) -> Result<(), Error> {
        let context = format!("delete user '{}'", user.name);
        for (index, (hash, _)) in user.credentials.iter().enumerate() {
            let deletion =
                ScramCredentialDeletion { name: &user.name, mechanism: hash.mechanism_code() };
            let request = AlterUserScramCredentialsRequest {
                deletions: vec![deletion].into(),
                ..Default::default()
            };
            match self.alter_credentials(&request, &context).await {
                // corelog has deleted this credential together with its twin.
                Err(error) if index > 0 && error.code() == Some(ErrorCode::RESOURCE_NOT_FOUND) => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Sends `request` to the controller with retries, and returns the first error in the response.
    /// `context` names the operation in that error.
    async fn alter_credentials(
        &self,
        request: &AlterUserScramCredentialsRequest<'_>,
        context: &str,
    ) -> Result<(), Error> {
        self.with_retries(|| async {
            let reply = self.call_controller(request, Duration::ZERO).await?;
            let response: AlterUserScramCredentialsResponse<'_> = reply.decode()?;
            let mut results = response.results.iter();
            results.try_for_each(|result| {
                check_code(result.error_code, result.error_message, || context.to_owned())
            })
        })
        .await
    }
}
