//! `corelog user`.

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

/// More than any password has, so that a wrong file is not read to its end.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Create, list and delete the users that log in with a password.
#[derive(Args)]
pub(crate) struct User {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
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

#[derive(Args)]
struct Password {
    /// The user's name.
    #[arg(value_parser = name)]
    name: String,
    /// Take the password from the first line of this file, or of the input with '-'. It is then not printed.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct List {
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Delete {
    /// The users' names.
    #[arg(required = true, value_name = "NAME", value_parser = name)]
    names: Vec<String>,
    /// Only show what would be deleted.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

/// Also as ACLs write it, `User:NAME`.
pub(crate) fn name(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("a user's name is not empty".to_owned()),
        name => Ok(name.to_owned()),
    }
}

impl User {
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
    async fn create(self) -> Result<(), Failure> {
        let name = visible(&self.name);
        // As a principal, each of these stands for many clients.
        if self.name == "*" || self.name == Principal::anonymous().name() {
            return Err(Failure::usage(format!(
                "'{name}' has a meaning of its own in ACLs: choose another name"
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
                "ACLs say what it may do, such as: corelog acl allow {name} --read TOPIC --group GROUP"
            ));
        }
        Ok(())
    }

    async fn change(self) -> Result<(), Failure> {
        let password = self.password()?;
        let client = self.common.client().await?;
        let user = client
            .user(&self.name)
            .await?
            .ok_or_else(|| unknown(&self.name))?;
        let hashes: Vec<Hash> = user.credentials.iter().map(|(hash, _)| *hash).collect();
        let done = format!("Changed the password of user {}", visible(&self.name));
        self.set(&client, &password, &hashes, &done).await
    }

    fn password(&self) -> Result<SecretString, Failure> {
        self.password_file
            .as_deref()
            .map_or_else(|| Ok(random_password()), read_password)
    }

    async fn set(
        &self,
        client: &Client,
        password: &SecretString,
        hashes: &[Hash],
        done: &str,
    ) -> Result<(), Failure> {
        client.set_password(&self.name, password, hashes).await?;
        let shown = self
            .password_file
            .is_none()
            .then(|| password.expose_secret());
        let hash = hashes.last().copied().unwrap_or(Hash::Sha512);
        let settings = ClientSettings::of(client, hash, &self.name, shown.unwrap_or("PASSWORD"));
        let java = settings.java();
        let librdkafka = settings.librdkafka();
        if self.common.is_json() {
            return print_json(&json!({
                "name": self.name,
                "password": shown,
                "mechanisms": hashes.iter().map(|hash| mechanism(*hash)).collect::<Vec<_>>(),
                "java": java,
                "librdkafka": librdkafka,
            }));
        }
        if client.security().tls().is_none() && client.security().login().is_none() {
            say(
                "This command used a listener without logins. Put one that has them into the settings below.",
            );
        }
        let told =
            shown.map(|password| format!("Password: {password}\nIt is shown only this once.\n"));
        print(&format!(
            "{done}\n{}\n# For Java clients and Kafka's tools\n{java}\n# For librdkafka and kcat\n{librdkafka}",
            told.unwrap_or_default()
        ))
    }
}

fn mechanism(hash: Hash) -> &'static str {
    Mechanism::Scram(hash).name()
}

fn unknown(name: &str) -> Failure {
    Failure {
        hint: Some("'corelog user list' shows the users.".to_owned()),
        ..Failure::refused(format!("there is no user '{}'", visible(name)))
    }
}

fn read_password(path: &Path) -> Result<SecretString, Failure> {
    let wrong = |why: String| Failure::usage(format!("the password file {} {why}", path.display()));
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().take(PASSWORD_BYTES_MAX).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(PASSWORD_BYTES_MAX).read_to_end(&mut bytes))
    };
    if read.map_err(|error| wrong(format!("can't be read: {error}")))? as u64 == PASSWORD_BYTES_MAX
    {
        return Err(wrong("is too long for a password".to_owned()));
    }
    let saved = SavedText::decode(&bytes).map_err(|error| wrong(error.to_string()))?;
    match saved.text.lines().next() {
        None | Some("") => Err(wrong("has an empty first line".to_owned())),
        Some(line) => {
            if let Some(stray) = stray_characters(line) {
                say(&format!(
                    "The password {stray}. If that is not meant, correct the file and run 'corelog user password'."
                ));
            }
            Ok(line.into())
        }
    }
}

impl List {
    async fn run(self) -> Result<(), Failure> {
        let users = self.common.client().await?.users().await?;
        let mechanisms = |user: &corelog_client::User| -> Vec<&str> {
            user.credentials
                .iter()
                .map(|(hash, _)| mechanism(*hash))
                .collect()
        };
        if self.common.is_json() {
            let each = users
                .iter()
                .map(|user| json!({ "name": user.name, "mechanisms": mechanisms(user) }));
            return print_json(&each.collect());
        }
        let rows = users
            .iter()
            .map(|user| vec![user.name.clone(), mechanisms(user).join(",")]);
        print(&table(&["USER", "MECHANISMS"], &rows.collect::<Vec<_>>()))
    }
}

impl Delete {
    async fn run(mut self) -> Result<(), Failure> {
        self.names.sort();
        self.names.dedup();
        let client = self.common.client().await?;
        // A user that has deleted itself can delete no other.
        let own = client.security().login().and_then(|login| login.user());
        self.names.sort_by_key(|name| Some(name.as_str()) == own);
        // Before the change, because a user may delete itself. A cluster without an authorizer refuses to tell.
        let acls = client.acls().await.unwrap_or_default();
        let mut done = Vec::new();
        let mut failed = Vec::new();
        for name in &self.names {
            match self.delete(&client, name).await {
                Ok(()) => {
                    let principal = Principal::user(name);
                    let left = acls
                        .iter()
                        .filter(|acl| acl.principal == principal.as_str());
                    done.push((name, left.count()));
                }
                Err(failure) => failed.push(failure),
            }
        }
        self.tell(&done)?;
        let all = failed.into_iter().reduce(|first, next| Failure {
            message: format!("{}\ncorelog: {}", first.message, next.message),
            ..first
        });
        match all {
            None => Ok(()),
            Some(failure) if done.is_empty() => Err(failure),
            Some(failure) => Err(Failure {
                code: EXIT_PARTIAL,
                ..failure
            }),
        }
    }

    async fn delete(&self, client: &Client, name: &str) -> Result<(), Failure> {
        let user = client.user(name).await?.ok_or_else(|| unknown(name))?;
        if !self.dry {
            client.delete_user(&user).await?;
        }
        Ok(())
    }

    /// `done` has each user with the number of its ACLs.
    fn tell(&self, done: &[(&String, usize)]) -> Result<(), Failure> {
        if self.common.is_json() {
            let each = done
                .iter()
                .map(|(name, acls)| json!({ "name": name, "acls_left": acls, "dry": self.dry }));
            return print_json(&each.collect());
        }
        for (name, acls) in done {
            let name = visible(name);
            let verb = if self.dry { "Would delete" } else { "Deleted" };
            print(&format!("{verb} user {name}\n"))?;
            if *acls > 0 {
                say(&format!(
                    "A new user of this name would get its {}: 'corelog acl revoke {name} --all' prevents that.",
                    counted(*acls, "ACL")
                ));
            }
        }
        Ok(())
    }
}
