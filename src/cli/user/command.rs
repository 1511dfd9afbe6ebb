//! `corelog user`: manages the users that log in with SCRAM credentials.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_auth::{
    ExposeSecret, SaslMechanism, ScramHash, SecretString, describe_stray_characters,
    random_password,
};
use corelog_base::{DecodedText, Principal};
use corelog_client::AclOperation::{Alter, Describe};
use corelog_client::{Acl, AclPermission, Client, ErrorCode};
use serde_json::json;

use super::settings::UserClientSettings;
use crate::connection::flags::CommonArgs;
use crate::connection::required_acls::RequiredAcls;
use crate::output::error::{CommandError, EXIT_PARTIAL};
use crate::output::print::{print, print_json, print_stderr};
use crate::output::terminal::{escape_line, format_table, pluralize};
use crate::values::names::{format_single_name, parse_literal_name};

/// The limit on reading a password file. It exceeds any password, and keeps a wrong file from being
/// read to its end.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Create, list and delete the users that log in with a password.
#[derive(Args)]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

/// The subcommands of `corelog user`.
#[derive(Subcommand)]
enum UserCommand {
    /// Create a user. Prints its password once, and settings for a Java and a librdkafka client.
    #[command(alias = "add")]
    Create(CreateUserArgs),
    /// List the users, and their mechanisms.
    #[command(visible_alias = "ls")]
    List(ListUsersArgs),
    /// Give a user a new password, and print it once.
    #[command(alias = "passwd")]
    Password(UserPasswordArgs),
    /// Delete users. The ACLs that allow them something go too. Denials and quotas stay.
    #[command(visible_alias = "rm")]
    Delete(DeleteUsersArgs),
}

/// The arguments of `corelog user create`.
#[derive(Args)]
struct CreateUserArgs {
    /// Do not fail if the user exists. Its password stays as it is.
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    user: UserPasswordArgs,
}

/// The arguments that `corelog user create` and `user password` share.
#[derive(Args)]
struct UserPasswordArgs {
    /// The user's name.
    #[arg(value_parser = parse_literal_user)]
    name: String,
    /// Read the password from the first line of this file, or of standard input with '-'. It is
    /// then not printed.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    common: CommonArgs,
}

/// The arguments of `corelog user list`.
#[derive(Args)]
struct ListUsersArgs {
    #[command(flatten)]
    common: CommonArgs,
}

/// The arguments of `corelog user delete`.
#[derive(Args)]
struct DeleteUsersArgs {
    /// The users' names.
    #[arg(required = true, value_name = "NAME", value_parser = parse_literal_user)]
    names: Vec<String>,
    /// Only show what would be deleted.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// A deleted user, with the numbers of its ACLs.
struct DeletedUser<'a> {
    name: &'a str,
    acls_removed: usize,
    acls_left: usize,
}

/// Parses a user name. Also accepts `User:NAME`, as ACLs write it.
pub(crate) fn parse_user_name(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("a user name must not be empty".to_owned()),
        name => Ok(name.to_owned()),
    }
}

/// Parses the name of a user to create, change or delete.
fn parse_literal_user(text: &str) -> Result<String, String> {
    let Ok(name) = parse_literal_name(text);
    parse_user_name(&name)
}

/// Returns whether `name`, as the principal of an ACL, stands for many clients.
fn is_shared_name(name: &str) -> bool {
    name == "*" || name == Principal::anonymous().name()
}

impl UserArgs {
    /// Runs the selected `user` subcommand, and returns its exit code.
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            UserCommand::Create(create) => RequiredAcls::on_cluster(&[Alter]).run(create.run()),
            UserCommand::List(list) => RequiredAcls::on_cluster(&[Describe]).run(list.run()),
            UserCommand::Password(password) => {
                RequiredAcls::on_cluster(&[Alter]).run(password.change_password())
            }
            UserCommand::Delete(delete) => RequiredAcls::on_cluster(&[Alter]).run(delete.run()),
        }
    }
}

impl CreateUserArgs {
    /// Creates the user with credentials for all SCRAM mechanisms. Fails if it exists, unless
    /// `--if-not-exists` is given.
    async fn run(self) -> Result<(), CommandError> {
        let user = &self.user;
        let name = escape_line(&user.name);
        if is_shared_name(&user.name) {
            return Err(CommandError::usage(format!(
                "'{name}' has a special meaning in ACLs: choose another name"
            )));
        }

        let password = user.read_or_generate()?;
        let client = user.common.connect().await?;
        if client.user(&user.name).await?.is_some() {
            return self.report_existing();
        }

        user.store_and_print(&client, &password, &ScramHash::ALL, &format!("Created user {name}"))
            .await?;
        if !user.common.is_json() {
            print_stderr(&format!(
                "Grant it permissions with ACLs, such as: corelog acl allow {} --read TOPIC --group GROUP",
                format_single_name(&user.name)
            ));
        }
        Ok(())
    }

    /// Reports that the user exists: as a result with `--if-not-exists`, and otherwise as an error.
    fn report_existing(&self) -> Result<(), CommandError> {
        let name = escape_line(&self.user.name);
        let message = format!("user '{name}' exists already");
        if !self.if_not_exists {
            return Err(CommandError {
                hint: Some(format!("'corelog user password {name}' gives it a new password.")),
                ..CommandError::refused(message)
            });
        }

        if self.user.common.is_json() {
            return print_json(&json!({ "name": self.user.name, "exists": true }));
        }
        print(&format!("{message}\n"))
    }
}

impl UserPasswordArgs {
    /// Replaces the password of an existing user, for the mechanisms that it has.
    async fn change_password(self) -> Result<(), CommandError> {
        let password = self.read_or_generate()?;
        let client = self.common.connect().await?;
        let user = client.user(&self.name).await?.ok_or_else(|| no_such_user(&self.name))?;

        let hashes: Vec<ScramHash> = user.credentials.iter().map(|(hash, _)| *hash).collect();
        let headline = format!("Changed the password of user {}", escape_line(&self.name));
        self.store_and_print(&client, &password, &hashes, &headline).await
    }

    /// Returns the password from `--password-file`, or else a random one.
    fn read_or_generate(&self) -> Result<SecretString, CommandError> {
        self.password_file.as_deref().map_or_else(|| Ok(random_password()), read_password)
    }

    /// Stores the credentials. Then prints `headline`, the password if it was generated, and
    /// settings for clients.
    async fn store_and_print(
        &self,
        client: &Client,
        password: &SecretString,
        hashes: &[ScramHash],
        headline: &str,
    ) -> Result<(), CommandError> {
        client.set_password(&self.name, password, hashes).await?;

        let generated = self.password_file.is_none().then(|| password.expose_secret());
        let hash = hashes.last().copied().unwrap_or(ScramHash::Sha512);
        let settings = UserClientSettings::from_client(
            client,
            hash,
            &self.name,
            generated.unwrap_or("PASSWORD"),
        );
        let java = settings.to_java();
        let librdkafka = settings.to_librdkafka();
        let serializers = settings.to_serializers();

        if self.common.is_json() {
            return print_json(&json!({
                "name": self.name,
                "password": generated,
                "mechanisms": hashes.iter().map(|hash| mechanism_name(*hash)).collect::<Vec<_>>(),
                "java": java,
                "librdkafka": librdkafka,
                "serializers": serializers,
            }));
        }

        if client.security().tls().is_none() && client.security().login().is_none() {
            print_stderr(
                "This command used a listener without logins. In the settings below, set bootstrap.servers to a listener with SASL.",
            );
        }
        let password_lines = generated
            .map(|password| format!("Password: {password}\nIt is shown only this once.\n"));
        print(&format!(
            "{headline}\n{}\n# For Java clients and Kafka's tools\n{java}\n# For librdkafka and kcat\n{librdkafka}\n\
             # For Confluent's serializers, if these nodes run the schema registry on its usual port\n{serializers}",
            password_lines.unwrap_or_default()
        ))
    }
}

/// Returns the name of the SCRAM mechanism with this hash, such as `SCRAM-SHA-512`.
fn mechanism_name(hash: ScramHash) -> &'static str {
    SaslMechanism::Scram(hash).name()
}

/// Creates the error for a user that doesn't exist.
fn no_such_user(name: &str) -> CommandError {
    CommandError {
        hint: Some("'corelog user list' shows the users.".to_owned()),
        ..CommandError::refused(format!("there is no user '{}'", escape_line(name)))
    }
}

/// Reads a password from the first line of a file, or of standard input for `-`. Warns about
/// characters that look unintended.
fn read_password(path: &Path) -> Result<SecretString, CommandError> {
    let invalid = |reason: String| {
        CommandError::usage(format!("the password file {} {reason}", path.display()))
    };

    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().take(PASSWORD_BYTES_MAX).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(PASSWORD_BYTES_MAX).read_to_end(&mut bytes))
    };
    if read.map_err(|error| invalid(format!("can't be read: {error}")))? as u64
        == PASSWORD_BYTES_MAX
    {
        return Err(invalid("is too long for a password".to_owned()));
    }

    let undecodable = |error| invalid(format!("can't be used: {error}"));
    let file = DecodedText::decode(&bytes, path).map_err(undecodable)?;
    match file.first_line().map_err(undecodable)? {
        "" => Err(invalid("has an empty first line".to_owned())),
        line => {
            if let Some(stray) = describe_stray_characters(line) {
                print_stderr(&format!(
                    "The password {stray}. If that is not intended, correct the file and run 'corelog user password'."
                ));
            }
            Ok(line.into())
        }
    }
}

impl ListUsersArgs {
    /// Prints each user with its SCRAM mechanisms.
    async fn run(self) -> Result<(), CommandError> {
        let users = self.common.connect().await?.users().await?;
        let mechanisms = |user: &corelog_client::ScramUserInfo| -> Vec<&str> {
            user.credentials.iter().map(|(hash, _)| mechanism_name(*hash)).collect()
        };

        if self.common.is_json() {
            let values = users
                .iter()
                .map(|user| json!({ "name": user.name, "mechanisms": mechanisms(user) }));
            return print_json(&values.collect());
        }

        let rows = users.iter().map(|user| vec![user.name.clone(), mechanisms(user).join(",")]);
        print(&format_table(&["USER", "MECHANISMS"], &rows.collect::<Vec<_>>()))
    }
}

impl DeleteUsersArgs {
    /// Deletes the users and the ACLs that allow them something, and prints the outcome.
    async fn run(mut self) -> Result<(), CommandError> {
        self.names.sort();
        self.names.dedup();
        let client = self.common.connect().await?;

        if self.dry {
            RequiredAcls::on_cluster(&[Alter]).check(&client).await?;
        }

        // Delete the current user last: afterwards it could delete no other.
        let current_user = client.security().login().and_then(|login| login.user());
        self.names.sort_by_key(|name| Some(name.as_str()) == current_user);

        let acls = match client.acls().await {
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => None,
            listed => Some(listed?),
        };

        let mut deleted = Vec::new();
        let mut failed = Vec::new();
        for name in &self.names {
            match self.delete_user(&client, name, acls.as_deref()).await {
                Ok(user) => deleted.push(user),
                Err(failure) => failed.push(failure),
            }
        }

        self.print_deleted(&deleted)?;
        let combined = failed.into_iter().reduce(|first, next| CommandError {
            message: format!("{}\ncorelog: {}", first.message, next.message),
            ..first
        });
        match combined {
            None => Ok(()),
            Some(failure) if deleted.is_empty() => Err(failure),
            Some(failure) => Err(CommandError { code: EXIT_PARTIAL, ..failure }),
        }
    }

    /// Deletes one user and the ACLs that allow it something, or with `--dry` only checks that it
    /// exists. `acls` are all ACLs, or `None` if the cluster has no authorizer.
    async fn delete_user<'a>(
        &self,
        client: &Client,
        name: &'a str,
        acls: Option<&[Acl]>,
    ) -> Result<DeletedUser<'a>, CommandError> {
        // A denial stays, because it may also bind a token or a certificate with this name.
        let principal = Principal::user(name);
        let removes_acls = acls.is_some() && !is_shared_name(name);
        let own_acls = acls.into_iter().flatten().filter(|acl| acl.principal == principal.as_str());
        let (removed, left): (Vec<_>, Vec<_>) =
            own_acls.partition(|acl| removes_acls && acl.permission == AclPermission::Allow);
        let deleted = DeletedUser { name, acls_removed: removed.len(), acls_left: left.len() };

        let Some(user) = client.user(name).await? else {
            let mut error = no_such_user(name);
            if !removed.is_empty() {
                error.hint = Some(format!(
                    "ACLs still allow this name something: 'corelog acl revoke {} --all' removes them.",
                    format_single_name(name)
                ));
            }
            return Err(error);
        };
        if self.dry {
            return Ok(deleted);
        }

        let is_current_user =
            client.security().login().and_then(|login| login.user()) == Some(name);
        if !removes_acls {
            client.delete_user(&user).await?;
        } else if is_current_user {
            // Without its ACLs, the user could not delete its credentials.
            client.delete_user(&user).await?;
            let removal = client.delete_allowing_acls(principal.as_str()).await;
            removal.map_err(|error| acls_not_removed(name, &error))?;
        } else {
            // In this order, an interrupted command can be repeated.
            client.delete_allowing_acls(principal.as_str()).await?;
            client.delete_user(&user).await?;
        }

        Ok(deleted)
    }

    /// Prints the deleted users, and what has become of their ACLs.
    fn print_deleted(&self, deleted: &[DeletedUser<'_>]) -> Result<(), CommandError> {
        if self.common.is_json() {
            let values = deleted.iter().map(|user| {
                json!({
                    "name": user.name,
                    "acls_removed": user.acls_removed,
                    "acls_left": user.acls_left,
                    "dry": self.dry,
                })
            });
            return print_json(&values.collect());
        }

        let verb = if self.dry { "Would delete" } else { "Deleted" };
        for user in deleted {
            print(&format!("{verb} user {}\n", escape_line(user.name)))?;
            if user.acls_removed > 0 {
                print_stderr(&format!("{verb} {} with it.", pluralize(user.acls_removed, "ACL")));
            }
            if user.acls_left > 0 {
                print_stderr(&format!(
                    "This name keeps {}: see 'corelog acl list {}'.",
                    pluralize(user.acls_left, "ACL"),
                    format_single_name(user.name)
                ));
            }
        }
        Ok(())
    }
}

/// Creates the error for a user that has deleted itself, and could not delete its ACLs afterwards.
fn acls_not_removed(name: &str, error: &corelog_client::Error) -> CommandError {
    CommandError {
        code: EXIT_PARTIAL,
        message: format!("user '{}' is deleted, but its ACLs are not: {error}", escape_line(name)),
        hint: Some(format!(
            "As another administrator, run 'corelog acl revoke {} --all'.",
            format_single_name(name)
        )),
    }
}
