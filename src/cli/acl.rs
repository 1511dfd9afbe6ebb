//! `corelog acl`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::Principal;
use corelog_client::{Acl, AclPattern, AclPermission, AclResource, Client, Error};
use serde_json::{Value, json};

use super::acl_enforcement::Enforcement;
use super::acl_scope::Scope;
use super::common::{
    Common, EXIT_PARTIAL, Failure, has_code, outcomes, print, print_json, run, say, table,
};
use super::terminal::visible;

/// Say who may do what. Once clients log in, only what an ACL allows is possible.
#[derive(Args)]
pub(crate) struct Acls {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Allow a user something, such as: corelog acl allow billing --read 'orders-*' --group billing
    #[command(alias = "grant")]
    Allow(Change),
    /// Deny a user something. A denial wins over every ACL that allows.
    Deny(Change),
    /// List ACLs.
    #[command(visible_alias = "ls")]
    List(List),
    /// Take back what 'acl allow' did with the same flags.
    #[command(aliases = ["delete", "rm"])]
    Revoke(Revoke),
    /// Say whether a node's own settings can turn ACLs off.
    Enforcement(Enforcement),
}

#[derive(Args)]
struct Change {
    /// A user, the principal of a certificate or a token, ANONYMOUS, or '*' for all.
    #[arg(value_name = "USER", value_parser = principal)]
    principal: String,
    #[command(flatten)]
    scope: Scope,
    /// Only for clients at this IP address, or in this range, such as 10.0.0.0/8. Without it: for all.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = host)]
    host: Vec<String>,
    /// Only show what would change.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Revoke {
    #[command(flatten)]
    change: Change,
    /// All that the user is allowed, whatever it is.
    #[arg(long)]
    all: bool,
    /// Take back what 'acl deny' did instead.
    #[arg(long)]
    deny: bool,
}

#[derive(Args)]
struct List {
    /// Only the ACLs that apply to this user.
    #[arg(value_name = "USER", value_parser = principal)]
    principal: Option<String>,
    /// Only the ACLs that apply to this topic.
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only the ACLs that apply to this group.
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    #[command(flatten)]
    common: Common,
}

fn principal(text: &str) -> Result<String, String> {
    Ok(Principal::user(&super::user::name(text)?)
        .as_str()
        .to_owned())
}

/// Brokers compare addresses, so an ACL with a host's name would never match.
fn host(text: &str) -> Result<String, String> {
    let address = text.split_once('/').map_or(text, |(address, _)| address);
    if text == "*" || address.parse::<IpAddr>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err("give an IP address, or a range such as 10.0.0.0/8; names don't work".to_owned())
    }
}

impl Acls {
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            Command::Allow(change) => run(change.add(AclPermission::Allow)),
            Command::Deny(change) => run(change.add(AclPermission::Deny)),
            Command::List(list) => run(list.run()),
            Command::Revoke(revoke) => run(revoke.run()),
            Command::Enforcement(enforcement) => run(enforcement.run()),
        }
    }
}

async fn existing(client: &Client) -> Result<Vec<Acl>, Failure> {
    client.acls().await.map_err(|error| if has_code(&error, &["SECURITY_DISABLED"]) {
Failure {
            hint: Some(
                "A corelog cluster keeps ACLs once it has a user: 'corelog user create NAME'. Apache Kafka needs \
                 authorizer.class.name."
                    .to_owned(),
            ),
            ..error.into()
        }
} else {
error.into()
})
}

impl Change {
    async fn add(self, permission: AclPermission) -> Result<(), Failure> {
        let mut wanted = Vec::new();
        for acl in self.scope.acls(&self.principal, permission)? {
            let hosts = self.host.iter().map(|host| Acl {
                host: host.clone(),
                ..acl.clone()
            });
            wanted.extend(hosts);
            wanted.extend(self.host.is_empty().then_some(acl));
        }
        wanted.dedup();
        let client = self.common.client().await?;
        let before = existing(&client).await?;
        let (kept, new): (Vec<Acl>, Vec<Acl>) =
            wanted.into_iter().partition(|acl| before.contains(acl));
        // Before the change, which may take this command's own permission away.
        let notes = self.notes(&client, permission, &before).await;
        let results = if self.dry || new.is_empty() {
            new.iter().map(|_| Ok(())).collect()
        } else {
            client.create_acls(&new).await?
        };
        let verb = if self.dry { "Would add" } else { "Added" };
        self.tell(verb, new.into_iter().zip(results), &kept)?;
        notes.iter().for_each(|note| say(note));
        Ok(())
    }

    /// What the person has probably overlooked.
    async fn notes(
        &self,
        client: &Client,
        permission: AclPermission,
        before: &[Acl],
    ) -> Vec<String> {
        let mut notes = Vec::new();
        let name = self.principal.trim_start_matches("User:");
        let is_one = name != "*" && name != Principal::anonymous().name();
        if is_one && matches!(client.user(name).await, Ok(None)) {
            notes.push(format!(
                "There is no user '{name}' with a password. That is fine if it logs in with a certificate or a token."
            ));
        }
        let has_group =
            |acl: &Acl| applies_to(acl, &self.principal) && acl.resource == AclResource::Group;
        if permission == AclPermission::Allow
            && self.scope.reads_without_group()
            && !before.iter().any(has_group)
        {
            notes.push("A consumer in a group also needs --group GROUP.".to_owned());
        }
        notes
    }

    /// Prints what has changed and what was so already, and fails for the rest.
    fn tell(
        &self,
        verb: &str,
        results: impl Iterator<Item = (Acl, Result<(), Error>)>,
        kept: &[Acl],
    ) -> Result<(), Failure> {
        let mut changed = Vec::new();
        let mut failed = Vec::new();
        for (acl, result) in results {
            match result {
                Ok(()) => changed.push(acl),
                Err(error) => failed.push((format!("'{}'", sentence(&acl)), error)),
            }
        }
        if self.common.is_json() {
            let each = |acls: &[Acl]| acls.iter().map(as_json).collect::<Value>();
            print_json(
                &json!({ "changed": each(&changed), "unchanged": each(kept), "dry": self.dry }),
            )?;
        } else {
            for (verb, acls) in [(verb, &changed[..]), ("Already there", kept)] {
                let lines = acls
                    .iter()
                    .map(|acl| format!("{verb}: {}\n", visible(&sentence(acl))));
                print(&lines.collect::<String>())?;
            }
        }
        outcomes(changed.len(), &failed, "ACL")
    }
}

impl Revoke {
    fn permission(&self) -> AclPermission {
        if self.deny {
            AclPermission::Deny
        } else {
            AclPermission::Allow
        }
    }

    /// None stands for all.
    fn named(&self) -> Result<Option<BTreeSet<Acl>>, Failure> {
        let Change {
            scope, principal, ..
        } = &self.change;
        match (self.all, scope.is_empty()) {
            (true, true) => Ok(None),
            (true, false) => Err(Failure::usage("give either --all, or what to revoke")),
            (false, _) => scope.acls(principal, self.permission()).map(Some),
        }
    }

    async fn run(self) -> Result<(), Failure> {
        let change = &self.change;
        let permission = self.permission();
        let named = self.named()?;
        let client = change.common.client().await?;
        let is_meant = |acl: &Acl| {
            let from_anywhere = Acl {
                host: "*".to_owned(),
                ..acl.clone()
            };
            (&acl.principal, acl.permission) == (&change.principal, permission)
                && (change.host.is_empty() || change.host.contains(&acl.host))
                && named
                    .as_ref()
                    .is_none_or(|named| named.contains(&from_anywhere))
        };
        let meant: Vec<Acl> = existing(&client)
            .await?
            .into_iter()
            .filter(is_meant)
            .collect();
        let hint = Some(format!(
            "'corelog acl list {}' shows its ACLs. Revoke one by the name that it has there, or override it with \
             'corelog acl deny'.",
            visible(change.principal.trim_start_matches("User:"))
        ));
        if meant.is_empty() {
            let why = format!("{} has no such ACL", visible(&change.principal));
            return Err(Failure {
                hint,
                ..Failure::refused(why)
            });
        }
        let is_found = |acl: &&Acl| {
            meant.iter().any(|found| {
                Acl {
                    host: acl.host.clone(),
                    ..found.clone()
                } == **acl
            })
        };
        let missing = named.iter().flatten().filter(|acl| !is_found(acl));
        let missing: Vec<String> = missing
            .map(|acl| format!("there is no ACL '{}'", visible(&sentence(acl))))
            .collect();
        let results = if change.dry {
            meant.iter().map(|_| Ok(())).collect()
        } else {
            client.delete_acls(&meant).await?
        };
        let verb = if change.dry {
            "Would revoke"
        } else {
            "Revoked"
        };
        change.tell(verb, meant.into_iter().zip(results), &[])?;
        if missing.is_empty() {
            Ok(())
        } else {
            Err(Failure {
                code: EXIT_PARTIAL,
                message: missing.join("\ncorelog: "),
                hint,
            })
        }
    }
}

impl List {
    async fn run(self) -> Result<(), Failure> {
        let mut acls = existing(&self.common.client().await?).await?;
        let names = [
            (AclResource::Topic, &self.topic),
            (AclResource::Group, &self.group),
        ];
        let names: Vec<_> = names
            .into_iter()
            .filter_map(|(resource, name)| Some((resource, name.as_ref()?)))
            .collect();
        acls.retain(|acl| {
            self.principal
                .as_ref()
                .is_none_or(|principal| applies_to(acl, principal))
                && (names.is_empty()
                    || names
                        .iter()
                        .any(|(resource, name)| acl.covers(*resource, name)))
        });
        if self.common.is_json() {
            return print_json(&acls.iter().map(as_json).collect());
        }
        let rows = acls.iter().map(|acl| {
            let words = [
                &acl.principal,
                acl.permission.name(),
                acl.operation.name(),
                acl.resource.name(),
                &shown_name(acl),
                &acl.host,
            ];
            words.map(str::to_owned).to_vec()
        });
        let head = [
            "PRINCIPAL",
            "PERMISSION",
            "OPERATION",
            "RESOURCE",
            "NAME",
            "HOST",
        ];
        print(&table(&head, &rows.collect::<Vec<_>>()))
    }
}

fn applies_to(acl: &Acl, principal: &str) -> bool {
    acl.principal == principal || acl.principal == "User:*"
}

fn shown_name(acl: &Acl) -> String {
    match acl.pattern {
        AclPattern::Prefixed => format!("{}*", acl.name),
        _ => acl.name.clone(),
    }
}

/// Such as `allow User:billing read on topic orders-* from 10.0.0.1`.
fn sentence(acl: &Acl) -> String {
    let permission = acl.permission.name();
    let operation = acl.operation.name();
    let resource = match acl.resource {
        AclResource::Cluster => "the cluster".to_owned(),
        resource => format!("{} {}", resource.name(), shown_name(acl)),
    };
    let from = (acl.host != "*").then(|| format!(" from {}", acl.host));
    format!(
        "{permission} {} {operation} on {resource}{}",
        acl.principal,
        from.unwrap_or_default()
    )
}

fn as_json(acl: &Acl) -> Value {
    json!({
        "principal": acl.principal,
        "permission": acl.permission.name(),
        "operation": acl.operation.name(),
        "resource": acl.resource.name(),
        "name": acl.name,
        "pattern": acl.pattern.name(),
        "host": acl.host,
    })
}
