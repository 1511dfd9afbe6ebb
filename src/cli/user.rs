//! `corelog user`: manages the users that log in with SCRAM credentials.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_auth::{
    ExposeSecret, Hash, Mechanism, SecretString, random_password, stray_characters,
};
use corelog_base::{Principal, SavedText};
use corelog_client::Client;
use serde_json::json;

use super::common::{Common, EXIT_PARTIAL, Failure, print, print_json, run, say, table};
use super::terminal::{counted, visible};
use super::user_settings::ClientSettings;

/// The limit on reading a password file. It exceeds any password, and keeps a wrong file from being
/// read to its end.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Create, list and delete the users that log in with a password.
#[derive(Args)]
pub(crate) struct User/*>UserArgs*/ {
    #[command(subcommand)]
    command: Command,
}

/// The subcommands of `corelog user`.
#[derive(Subcommand)]
enum Command/*>UserCommand*/ {
    /// Create a user. Prints its password once, and settings for a Java and a librdkafka client.
    #[command(alias = "add")]
    Create(Password),
    /// List the users, and their mechanisms.
    #[command(visible_alias = "ls")]
    List(List),
    /// Give a user a new password, and print it once.
    #[command(alias = "passwd")]
    Password(Password),
    /// Delete users. Their ACLs and quotas stay.
    #[command(visible_alias = "rm")]
    Delete(Delete),
}

/// The arguments of `corelog user create` and `user password`.
#[derive(Args)]
struct Password/*>UserPasswordArgs*/ {
    /// The user's name.
    #[arg(value_parser = parse_user_name)]
    name: String,
    /// Read the password from the first line of this file, or of standard input with '-'. It is
    /// then not printed.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

/// The arguments of `corelog user list`.
#[derive(Args)]
struct List/*>ListUsersArgs*/ {
    #[command(flatten)]
    common: Common,
}

/// The arguments of `corelog user delete`.
#[derive(Args)]
struct Delete/*>DeleteUsersArgs*/ {
    /// The users' names.
    #[arg(required = true, value_name = "NAME", value_parser = parse_user_name)]
    names: Vec<String>,
    /// Only show what would be deleted.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

/// Parses a user name. Also accepts `User:NAME`, as ACLs write it.
pub(crate) fn parse_user_name(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("a user name must not be empty".to_owned()),
        name => Ok(name.to_owned()),
    }
}

impl User {
    /// Runs the selected `user` subcommand, and returns its exit code.
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            Command::Create(create) => run(create.create()),
            Command::List(list) => run(list.run()),
            Command::Password(password) => run(password.change()),
            Command::Delete(delete) => run(delete.run()),
        }
    }
}

impl Password {
    /// Creates the user with credentials for all SCRAM mechanisms. Fails if it exists.
    async fn create/*>create_user*/(self) -> Result<(), Failure> {
        let name = visible(&self.name);
        // As a principal, each of these stands for many clients.
        if self.name == "*" || self.name == Principal::anonymous().name() {
            return Err(Failure::usage(format!(
                "'{name}' has a special meaning in ACLs: choose another name"
            )));
        }
        let password = self.password()?;
        let client = self.common.client().await?;
        if client.user(&self.name).await?.is_some() {
            return Err(Failure {
                hint: Some(format!(
                    "'corelog user password {name}' gives it a new password."
                )),
                ..Failure::refused(format!("user '{name}' exists already"))
            });
        }
        self.set(
            &client,
            &password,
            &Hash::ALL,
            &format!("Created user {name}"),
        )
        .await?;
        if !self.common.is_json() {
            say(&format!(
                "Grant it permissions with ACLs, such as: corelog acl allow {name} --read TOPIC --group GROUP"
            ));
        }
        Ok(())
    }

    /// Replaces the password of an existing user, for the mechanisms that it has.
    async fn change/*>change_password*/(self) -> Result<(), Failure> {
        let password = self.password()?;
        let client = self.common.client().await?;
        let user = client
            .user(&self.name)
            .await?
            .ok_or_else(|| unknown(&self.name))?;
        let hashes: Vec<Hash> = user.credentials.iter().map(|(hash, _)| *hash).collect();
        let headline = format!("Changed the password of user {}", visible(&self.name));
        self.set(&client, &password, &hashes, &headline).await
    }

    /// Returns the password from `--password-file`, or else a random one.
    fn password/*>read_or_generate*/(&self) -> Result<SecretString, Failure> {
        self.password_file
            .as_deref()
            .map_or_else(|| Ok(random_password()), read_password)
    }

    /// Stores the credentials. Then prints `headline`, the password if it was generated, and
    /// settings for clients.
    async fn set/*>store_and_print*/(
        &self,
        client: &Client,
        password: &SecretString,
        hashes: &[Hash],
        headline: &str,
    ) -> Result<(), Failure> {
        client.set_password(&self.name, password, hashes).await?;
        let generated = self
            .password_file
            .is_none()
            .then(|| password.expose_secret());
        let hash = hashes.last().copied().unwrap_or(Hash::Sha512);
        let settings = ClientSettings::of(client, hash, &self.name, generated.unwrap_or("PASSWORD"));
        let java = settings.java();
        let librdkafka = settings.librdkafka();
        if self.common.is_json() {
            return print_json(&json!({
                "name": self.name,
                "password": generated,
                "mechanisms": hashes.iter().map(|hash| mechanism(*hash)).collect::<Vec<_>>(),
                "java": java,
                "librdkafka": librdkafka,
            }));
        }
        if client.security().tls().is_none() && client.security().login().is_none() {
            say(
                "This command used a listener without logins. In the settings below, set bootstrap.servers to a listener with SASL.",
            );
        }
        let password_lines =
            generated.map(|password| format!("Password: {password}\nIt is shown only this once.\n"));
        print(&format!(
            "{headline}\n{}\n# For Java clients and Kafka's tools\n{java}\n# For librdkafka and kcat\n{librdkafka}",
            password_lines.unwrap_or_default()
        ))
    }
}

/// Returns the name of the SCRAM mechanism with this hash, such as `SCRAM-SHA-512`.
fn mechanism/*>mechanism_name*/(hash: Hash) -> &'static str {
    Mechanism::Scram(hash).name()
}

/// Creates the error for a user that doesn't exist.
fn unknown/*>no_such_user*/(name: &str) -> Failure {
    Failure {
        hint: Some("'corelog user list' shows the users.".to_owned()),
        ..Failure::refused(format!("there is no user '{}'", visible(name)))
    }
}

/// Reads a password from the first line of a file, or of standard input for `-`. Warns about
/// characters that look unintended.
fn read_password(path: &Path) -> Result<SecretString, Failure> {
    let invalid = |reason: String| Failure::usage(format!("the password file {} {reason}", path.display()));
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().take(PASSWORD_BYTES_MAX).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(PASSWORD_BYTES_MAX).read_to_end(&mut bytes))
    };
    if read.map_err(|error| invalid(format!("can't be read: {error}")))? as u64 == PASSWORD_BYTES_MAX
    {
        return Err(invalid("is too long for a password".to_owned()));
    }
    let saved = SavedText::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
    match saved.text.lines().next() {
        None | Some("") => Err(invalid("has an empty first line".to_owned())),
        Some(line) => {
            if let Some(stray) = stray_characters(line) {
                say(&format!(
                    "The password {stray}. If that is not intended, correct the file and run 'corelog user password'."
                ));
            }
            Ok(line.into())
        }
    }
}

impl List {
    /// Prints each user with its SCRAM mechanisms.
    async fn run(self) -> Result<(), Failure> {
        let users = self.common.client().await?.users().await?;
        let mechanisms = |user: &corelog_client::User| -> Vec<&str> {
            user.credentials
                .iter()
                .map(|(hash, _)| mechanism(*hash))
                .collect()
        };
        if self.common.is_json() {
            let values = users
                .iter()
                .map(|user| json!({ "name": user.name, "mechanisms": mechanisms(user) }));
            return print_json(&values.collect());
        }
        let rows = users
            .iter()
            .map(|user| vec![user.name.clone(), mechanisms(user).join(",")]);
        print(&table(&["USER", "MECHANISMS"], &rows.collect::<Vec<_>>()))
    }
}

impl Delete {
    /// Deletes the users, and prints how many ACLs each leaves behind.
    async fn run(mut self) -> Result<(), Failure> {
        self.names.sort();
        self.names.dedup();
        let client = self.common.client().await?;
        // Delete the current user last: afterwards it could delete no other.
        let current_user = client.security().login().and_then(|login| login.user());
        self.names.sort_by_key(|name| Some(name.as_str()) == current_user);
        // Fetch the ACLs first, because a user may delete itself. A cluster without an authorizer
        // refuses the request.
        let acls = client.acls().await.unwrap_or_default();
        let mut deleted = Vec::new();
        let mut failed = Vec::new();
        for name in &self.names {
            match self.delete(&client, name).await {
                Ok(()) => {
                    let principal = Principal::user(name);
                    let remaining_acls = acls
                        .iter()
                        .filter(|acl| acl.principal == principal.as_str());
                    deleted.push((name, remaining_acls.count()));
                }
                Err(failure) => failed.push(failure),
            }
        }
        self.tell(&deleted)?;
        let combined = failed.into_iter().reduce(|first, next| Failure {
            message: format!("{}\ncorelog: {}", first.message, next.message),
            ..first
        });
        match combined {
            None => Ok(()),
            Some(failure) if deleted.is_empty() => Err(failure),
            Some(failure) => Err(Failure {
                code: EXIT_PARTIAL,
                ..failure
            }),
        }
    }

    /// Deletes one user, or with `--dry` only checks that it exists.
    async fn delete/*>delete_user*/(&self, client: &Client, name: &str) -> Result<(), Failure> {
        let user = client.user(name).await?.ok_or_else(|| unknown(name))?;
        if !self.dry {
            client.delete_user(&user).await?;
        }
        Ok(())
    }

    /// Prints the deleted users. `deleted` has each name with the number of its remaining ACLs.
    fn tell/*>print_deleted*/(&self, deleted: &[(&String, usize)]) -> Result<(), Failure> {
        if self.common.is_json() {
            let values = deleted
                .iter()
                .map(|(name, acl_count)| json!({ "name": name, "acls_left": acl_count, "dry": self.dry }));
            return print_json(&values.collect());
        }
        for (name, acl_count) in deleted {
            let name = visible(name);
            let verb = if self.dry { "Would delete" } else { "Deleted" };
            print(&format!("{verb} user {name}\n"))?;
            if *acl_count > 0 {
                say(&format!(
                    "A new user of this name would get its {}: 'corelog acl revoke {name} --all' prevents that.",
                    counted(*acl_count, "ACL")
                ));
            }
        }
        Ok(())
    }
}
