//! `corelog acl`: creates, lists and revokes ACLs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::Principal;
use corelog_client::AclOperation::{Alter, Describe};
use corelog_client::{Acl, AclPattern, AclPermission, AclResource, Client, Error};
use serde_json::{Value, json};

use super::enforcement::AclEnforcementArgs;
use super::scope::AclScopeArgs;
use crate::connection::flags::CommonArgs;
use crate::connection::required_acls::RequiredAcls;
use crate::output::error::{CommandError, EXIT_PARTIAL, check_failures, has_error_code};
use crate::output::print::{print, print_json, print_stderr};
use crate::output::terminal::{escape_line, format_table};
use crate::user::command::parse_user_name;
use crate::values::names::{format_single_name, parse_single_name, split_names};

/// Manage ACLs. Once clients authenticate, they can only do what an ACL allows.
#[derive(Args)]
pub(crate) struct AclArgs {
    #[command(subcommand)]
    command: AclCommand,
}

/// The subcommands of `corelog acl`.
#[derive(Subcommand)]
enum AclCommand {
    /// Grant permissions to a user, such as: corelog acl allow billing --read 'orders-*' --group
    /// billing
    #[command(alias = "grant")]
    Allow(AclChangeArgs),
    /// Deny permissions to a user. A deny ACL takes precedence over every allow ACL.
    Deny(AclChangeArgs),
    /// List ACLs.
    #[command(visible_alias = "ls")]
    List(ListAclsArgs),
    /// Delete the ACLs that 'acl allow' created with the same flags.
    #[command(aliases = ["delete", "rm"])]
    Revoke(RevokeAclsArgs),
    /// Choose whether a node's own settings can turn ACLs off.
    Enforcement(AclEnforcementArgs),
}

/// The arguments that `acl allow`, `acl deny` and `acl revoke` share.
#[derive(Args)]
struct AclChangeArgs {
    /// A user, the principal of a certificate or a token, ANONYMOUS, or '*' for all.
    #[arg(value_name = "USER", value_parser = parse_principal)]
    principal: String,
    #[command(flatten)]
    scope: AclScopeArgs,
    /// Apply only to clients at this IP address, or in this range, such as 10.0.0.0/8. Default: all
    /// addresses.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = parse_host)]
    host: Vec<String>,
    /// Only show what would change.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// The arguments of `corelog acl revoke`.
#[derive(Args)]
struct RevokeAclsArgs {
    #[command(flatten)]
    change: AclChangeArgs,
    /// Revoke all of the user's allow ACLs, or with --deny all of its deny ACLs.
    #[arg(long)]
    all: bool,
    /// Revoke deny ACLs instead of allow ACLs.
    #[arg(long)]
    deny: bool,
}

/// The arguments of `corelog acl list`.
#[derive(Args)]
struct ListAclsArgs {
    /// Only the ACLs that apply to this user.
    #[arg(value_name = "USER", value_parser = parse_principal)]
    principal: Option<String>,
    /// Only the ACLs that apply to these topics.
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Only the ACLs that apply to these groups.
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Parses a user name, with or without `User:`, into the principal `User:NAME`. Refuses another
/// type of principal, such as `Group:eng`, which would become the name of a user that nobody has.
fn parse_principal(text: &str) -> Result<String, String> {
    let is_type = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_uppercase())
            && word.chars().all(|c| c.is_ascii_alphabetic())
    };
    if text.split_once(':').is_some_and(|(kind, _)| kind != "User" && is_type(kind)) {
        return Err(format!(
            "ACLs apply only to users, so name each member. For a user with this name, write 'User:{text}'"
        ));
    }

    Ok(Principal::user(&parse_user_name(&parse_single_name(text)?)?).as_str().to_owned())
}

/// Accepts `*`, an IP address or a CIDR range as the host of an ACL. Brokers compare addresses, so
/// an ACL with a host's name would never match.
fn parse_host(text: &str) -> Result<String, String> {
    let address = text.split_once('/').map_or(text, |(address, _)| address);
    if text == "*" || address.parse::<IpAddr>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err("give an IP address, or a range such as 10.0.0.0/8; host names are not supported"
            .to_owned())
    }
}

impl AclArgs {
    /// Runs the selected `acl` subcommand, and returns its exit code.
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            AclCommand::Allow(change) => {
                RequiredAcls::on_cluster(&[Alter]).run(change.create_acls(AclPermission::Allow))
            }
            AclCommand::Deny(change) => {
                RequiredAcls::on_cluster(&[Alter]).run(change.create_acls(AclPermission::Deny))
            }
            AclCommand::List(list) => RequiredAcls::on_cluster(&[Describe]).run(list.run()),
            AclCommand::Revoke(revoke) => RequiredAcls::on_cluster(&[Alter]).run(revoke.run()),
            AclCommand::Enforcement(enforcement) => {
                RequiredAcls::on_cluster(&[Alter]).run(enforcement.run())
            }
        }
    }
}

/// Fetches all ACLs of the cluster. If it has no authorizer, the error's hint explains how to
/// enable one.
async fn fetch_acls(client: &Client) -> Result<Vec<Acl>, CommandError> {
    client.acls().await.map_err(|error| if has_error_code(&error, &["SECURITY_DISABLED"]) {
CommandError {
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

impl AclChangeArgs {
    /// Creates the requested ACLs that don't exist yet, and prints the results.
    async fn create_acls(self, permission: AclPermission) -> Result<(), CommandError> {
        let mut requested = Vec::new();
        for acl in self.scope.to_acls(&self.principal, permission)? {
            let hosts = self.host.iter().map(|host| Acl { host: host.clone(), ..acl.clone() });
            requested.extend(hosts);
            requested.extend(self.host.is_empty().then_some(acl));
        }
        requested.dedup();

        let client = self.common.connect().await?;
        let existing_acls = fetch_acls(&client).await?;
        let (unchanged, new_acls): (Vec<Acl>, Vec<Acl>) =
            requested.into_iter().partition(|acl| existing_acls.contains(acl));

        if self.dry && !new_acls.is_empty() {
            RequiredAcls::on_cluster(&[Alter]).check(&client).await?;
        }

        // Collect the notes first: the change may take away this command's own permissions.
        let notes = self.usage_notes(&client, permission, &existing_acls).await;
        let results = if self.dry || new_acls.is_empty() {
            new_acls.iter().map(|_| Ok(())).collect()
        } else {
            client.create_acls(&new_acls).await?
        };

        let verb = if self.dry { "Would add" } else { "Added" };
        self.print_results(verb, new_acls.into_iter().zip(results), &unchanged)?;
        notes.iter().for_each(|note| print_stderr(note));
        Ok(())
    }

    /// Returns notes about likely mistakes: an unknown user, or read access without a group.
    async fn usage_notes(
        &self,
        client: &Client,
        permission: AclPermission,
        existing_acls: &[Acl],
    ) -> Vec<String> {
        let mut notes = Vec::new();
        let name = self.principal.trim_start_matches("User:");
        let is_named_user = name != "*" && name != Principal::anonymous().name();
        if is_named_user && matches!(client.user(name).await, Ok(None)) {
            notes.push(format!(
                "There is no user '{name}' with a password. That is fine if it logs in with a certificate or a token."
            ));
        }

        let has_group =
            |acl: &Acl| applies_to(acl, &self.principal) && acl.resource == AclResource::Group;
        if permission == AclPermission::Allow
            && self.scope.reads_without_group()
            && !existing_acls.iter().any(has_group)
        {
            notes.push("A consumer in a group also needs --group GROUP.".to_owned());
        }

        notes
    }

    /// Prints the changed and the unchanged ACLs. Fails if any change has failed.
    fn print_results(
        &self,
        verb: &str,
        results: impl Iterator<Item = (Acl, Result<(), Error>)>,
        unchanged: &[Acl],
    ) -> Result<(), CommandError> {
        let mut changed = Vec::new();
        let mut failed = Vec::new();
        for (acl, result) in results {
            match result {
                Ok(()) => changed.push(acl),
                Err(error) => failed.push((format!("'{}'", format_acl(&acl)), error)),
            }
        }

        if self.common.is_json() {
            let to_json_array = |acls: &[Acl]| acls.iter().map(acl_to_json).collect::<Value>();
            print_json(
                &json!({ "changed": to_json_array(&changed), "unchanged": to_json_array(unchanged), "dry": self.dry }),
            )?;
        } else {
            for (verb, acls) in [(verb, &changed[..]), ("Already there", unchanged)] {
                let lines =
                    acls.iter().map(|acl| format!("{verb}: {}\n", escape_line(&format_acl(acl))));
                print(&lines.collect::<String>())?;
            }
        }

        check_failures(changed.len(), &failed, "ACL")
    }
}

impl RevokeAclsArgs {
    /// Returns whether allow or deny ACLs are revoked.
    fn permission(&self) -> AclPermission {
        if self.deny { AclPermission::Deny } else { AclPermission::Allow }
    }

    /// Returns the ACLs that the flags name, or `None` for `--all`.
    fn requested_acls(&self) -> Result<Option<BTreeSet<Acl>>, CommandError> {
        let AclChangeArgs { scope, principal, .. } = &self.change;
        match (self.all, scope.is_empty()) {
            (true, true) => Ok(None),
            (true, false) => {
                Err(CommandError::usage("give either --all or flags such as --read, not both"))
            }
            (false, _) => scope.to_acls(principal, self.permission()).map(Some),
        }
    }

    /// Deletes the matching ACLs. Fails if a requested ACL does not exist.
    async fn run(self) -> Result<(), CommandError> {
        let change = &self.change;
        let permission = self.permission();
        let requested = self.requested_acls()?;

        let client = change.common.connect().await?;
        let is_selected = |acl: &Acl| {
            // The requested ACLs all have the host `*`; `--host` is compared separately.
            let for_any_host = Acl { host: "*".to_owned(), ..acl.clone() };
            (&acl.principal, acl.permission) == (&change.principal, permission)
                && (change.host.is_empty() || change.host.contains(&acl.host))
                && requested.as_ref().is_none_or(|requested| requested.contains(&for_any_host))
        };
        let selected: Vec<Acl> =
            fetch_acls(&client).await?.into_iter().filter(is_selected).collect();

        let hint = Some(format!(
            "'corelog acl list {}' shows its ACLs. Revoke one by the name that it has there, with '\\,' for a \
             comma in it, or override it with 'corelog acl deny'.",
            format_single_name(change.principal.trim_start_matches("User:"))
        ));
        if selected.is_empty() {
            let message = format!("{} has no such ACL", escape_line(&change.principal));
            return Err(CommandError { hint, ..CommandError::refused(message) });
        }

        let exists = |acl: &&Acl| {
            selected
                .iter()
                .any(|candidate| Acl { host: acl.host.clone(), ..candidate.clone() } == **acl)
        };
        let missing = requested.iter().flatten().filter(|acl| !exists(acl));
        let missing: Vec<String> = missing
            .map(|acl| format!("there is no ACL '{}'", escape_line(&format_acl(acl))))
            .collect();

        let results = if change.dry {
            RequiredAcls::on_cluster(&[Alter]).check(&client).await?;
            selected.iter().map(|_| Ok(())).collect()
        } else {
            client.delete_acls(&selected).await?
        };
        let verb = if change.dry { "Would revoke" } else { "Revoked" };
        change.print_results(verb, selected.into_iter().zip(results), &[])?;

        if missing.is_empty() {
            Ok(())
        } else {
            Err(CommandError { code: EXIT_PARTIAL, message: missing.join("\ncorelog: "), hint })
        }
    }
}

impl ListAclsArgs {
    /// Prints the ACLs that match the filters.
    async fn run(self) -> Result<(), CommandError> {
        let mut acls = fetch_acls(&self.common.connect().await?).await?;

        let names = [(AclResource::Topic, &self.topic), (AclResource::Group, &self.group)];
        let names: Vec<_> = names
            .into_iter()
            .flat_map(|(resource, lists)| {
                let names = lists.iter().flat_map(|list| split_names(list));
                names.map(move |name| (resource, name))
            })
            .collect();
        acls.retain(|acl| {
            self.principal.as_ref().is_none_or(|principal| applies_to(acl, principal))
                && (names.is_empty()
                    || names.iter().any(|(resource, name)| acl.covers(*resource, name)))
        });

        if self.common.is_json() {
            return print_json(&acls.iter().map(acl_to_json).collect());
        }

        let rows = acls.iter().map(|acl| {
            let cells = [
                &acl.principal,
                acl.permission.name(),
                acl.operation.name(),
                acl.resource.name(),
                &format_resource_name(acl),
                &acl.host,
            ];
            cells.map(str::to_owned).to_vec()
        });
        let header = ["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "HOST"];
        print(&format_table(&header, &rows.collect::<Vec<_>>()))
    }
}

/// Returns whether the ACL names this principal, or all users.
fn applies_to(acl: &Acl, principal: &str) -> bool {
    acl.principal == principal || acl.principal == "User:*"
}

/// Returns the ACL's resource name, followed by `*` if it is a prefix.
fn format_resource_name(acl: &Acl) -> String {
    match acl.pattern {
        AclPattern::Prefixed => format!("{}*", acl.name),
        _ => acl.name.clone(),
    }
}

/// Formats an ACL as one line, such as `allow User:billing read on topic orders-* from 10.0.0.1`.
fn format_acl(acl: &Acl) -> String {
    let permission = acl.permission.name();
    let operation = acl.operation.name();
    let resource = match acl.resource {
        AclResource::Cluster => "the cluster".to_owned(),
        resource => format!("{} {}", resource.name(), format_resource_name(acl)),
    };
    let host_suffix = (acl.host != "*").then(|| format!(" from {}", acl.host));

    format!(
        "{permission} {} {operation} on {resource}{}",
        acl.principal,
        host_suffix.unwrap_or_default()
    )
}

fn acl_to_json(acl: &Acl) -> Value {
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

#[cfg(test)]
mod tests {
    use super::parse_principal;

    #[test]
    fn a_principal_of_another_type_is_refused() {
        assert!(parse_principal("Group:eng").is_err_and(|error| error.contains("only to users")));
        for (text, expected) in [("ann", "User:ann"), ("User:Group:eng", "User:Group:eng")] {
            assert_eq!(parse_principal(text).as_deref(), Ok(expected));
        }
    }
}
