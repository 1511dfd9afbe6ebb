//! `corelog security token`: creates, lists and revokes join tokens.

use std::io::{self, Write};
use std::num::NonZeroU16;

use clap::{Args, Subcommand, value_parser};
use corelog_base::{SettingUnit, TimestampMs};
use corelog_cli::{CommandError, OutputFormat, format_table, print, print_json};
use corelog_enrolment::{SecurityClient, TOKEN_USES_MAX};
use corelog_tls::authority::{AuthorityKeyRing, SecurityDir};
use corelog_tls::{ExposeSecret, format_date, now};
use serde_json::json;

use crate::security::TargetNodeArgs;

/// The longest lifetime of a token. It is limited because any holder of a token can join.
const TOKEN_LIFETIME_SECONDS_MAX: i64 = 7 * 24 * 3600;

/// The arguments of `corelog security token`. Without a subcommand, it creates a token.
#[derive(Args)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    command: Option<TokenCommand>,
    /// How long machines may join with the token, such as 10m; at most 7d.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_lifetime_seconds)]
    valid_for: i64,
    /// How many machines may join with the token. Default: any number.
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=i64::from(TOKEN_USES_MAX)))]
    uses: Option<u16>,
    #[command(flatten)]
    node: TargetNodeArgs,
}

/// The subcommands of `corelog security token`.
#[derive(Subcommand)]
enum TokenCommand {
    /// List the tokens that have not expired, and how many machines have used each.
    List {
        /// How results are printed.
        #[arg(long, value_enum, default_value = "text")]
        format: OutputFormat,
    },
    /// Stop more machines from joining with a token. Nodes that have joined stay.
    Revoke {
        /// The token's id in the list, or the token itself.
        #[arg(value_name = "ID|TOKEN")]
        token: String,
    },
}

/// Parses `--valid-for`: a duration such as `10m`, or a number of seconds.
fn parse_lifetime_seconds(text: &str) -> Result<i64, String> {
    let seconds = SettingUnit::Seconds.parse_value(text).or_else(|| text.parse().ok());
    let seconds = seconds.filter(|seconds| (1..=TOKEN_LIFETIME_SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| "give a time from 1s to 7d, such as 10m".to_owned())
}

impl TokenArgs {
    /// Creates, lists or revokes tokens, depending on the subcommand.
    pub(crate) async fn run(
        self,
        dir: &SecurityDir,
        keys: &AuthorityKeyRing,
    ) -> Result<(), CommandError> {
        match self.command {
            None => self.create(dir, keys).await,
            Some(TokenCommand::List { format }) => {
                list_tokens(&self.node.require_client(dir, keys)?, format).await
            }
            Some(TokenCommand::Revoke { token }) => {
                let revoked = self.node.require_client(dir, keys)?.revoke_token(token).await;
                revoked.map_err(CommandError::refused)?;
                print("Revoked the token.\n")
            }
        }
    }

    /// Prints a new token, and tries to record it in the cluster. It succeeds even if no node
    /// responds, because the token may be needed to bring the cluster back.
    async fn create(&self, dir: &SecurityDir, keys: &AuthorityKeyRing) -> Result<(), CommandError> {
        let expires = TimestampMs(now().0 + self.valid_for * 1000);
        let token = keys.signer().issue_token(expires, self.uses.and_then(NonZeroU16::new));
        print(&format!("{}\n", token.encode().expose_secret()))?;

        if let Some(operator) = self.node.client(dir, keys)?
            && let Err(error) = operator.record_token(&token).await
        {
            let _ =
                writeln!(io::stderr(), "corelog: the token works, but is not listed yet: {error}");
        }
        Ok(())
    }
}

/// Prints the unexpired tokens, in the order in which they expire.
async fn list_tokens(operator: &SecurityClient, format: OutputFormat) -> Result<(), CommandError> {
    let mut tokens = Vec::from_iter(operator.list_tokens().await.map_err(CommandError::refused)?);
    tokens.sort_by_key(|(_, token)| token.expires_ms);

    if format == OutputFormat::Json {
        let rows = tokens.iter().map(|(id, token)| {
            let mut row = json!(token);
            row["id"] = json!(id);
            row
        });
        return print_json(&json!(rows.collect::<Vec<_>>()));
    }

    let rows = tokens.into_iter().map(|(id, token)| {
        let uses_max = token.uses_max.map_or("-".to_owned(), |max| max.to_string());
        vec![
            id,
            token.state,
            token.uses.to_string(),
            uses_max,
            format_date(TimestampMs(token.expires_ms)),
        ]
    });
    print(&format_table(&["ID", "STATE", "USES", "MAX-USES", "EXPIRES"], &rows.collect::<Vec<_>>()))
}
