//! `corelog top`: a live overview of the cluster.

use std::process::ExitCode;

use clap::Args;
use corelog_client::AclOperation::Describe;
use corelog_client::Client;
use corelog_metrics::{ClusterOverview, StatusDetail};

use super::text::{TopLayout, format_status};
use crate::connection::flags::CommonArgs;
use crate::connection::required_acls::RequiredAcls;
use crate::output::error::CommandError;
use crate::output::print::print;
use crate::output::screen::{self, REDRAW_INTERVAL, redraw};
use crate::output::terminal::escape_line;
use crate::process::keyboard::run_until_quit;

/// The default number of rows per table, when the status is printed once.
const DEFAULT_ROWS: usize = 10;

/// The height that is assumed for a terminal whose size is unknown.
const FALLBACK_SCREEN_LINES: usize = 4 * DEFAULT_ROWS;

/// Show the cluster's activity and problems: hints, nodes, topics, groups and clients. On a
/// terminal, it refreshes until you press q or Ctrl-C.
#[derive(Args)]
pub(crate) struct TopArgs {
    /// Print once and exit. This is implied for JSON, and if the output is not a terminal.
    #[arg(long)]
    once: bool,
    /// The number of topics, groups, clients and moves to show. Default: 10, or as many as fit the
    /// terminal.
    #[arg(short = 'n', long, value_name = "N")]
    rows: Option<usize>,
    #[command(flatten)]
    common: CommonArgs,
}

impl TopArgs {
    pub(crate) fn run(self) -> ExitCode {
        RequiredAcls::on_cluster(&[Describe]).run(self.show())
    }

    /// Prints the status once, or keeps refreshing it on a terminal.
    async fn show(self) -> Result<(), CommandError> {
        let client = self.common.connect_with(screen::short_timeout_options()).await?;
        let status = fetch_status(&client).await?;

        if self.common.is_json() {
            return print(&(status.to_json() + "\n"));
        }
        if self.once || !screen::is_stdout_terminal() {
            let columns = usize::MAX;
            let rows = self.rows.unwrap_or(DEFAULT_ROWS);
            return print(&format_status(&status, TopLayout { columns, rows }));
        }

        run_until_quit(self.refresh_loop(&client, status)).await
    }

    /// Draws `status`, and then fetches and redraws it periodically. A failed fetch is shown in its
    /// place.
    async fn refresh_loop(
        &self,
        client: &Client,
        status: ClusterOverview,
    ) -> Result<(), CommandError> {
        let mut result = Ok(status);
        loop {
            redraw(&match result {
                Ok(status) => self.format_for_screen(&status),
                Err(CommandError { message, .. }) => {
                    format!("not known\n  {}\n", escape_line(&message))
                }
            })?;

            tokio::time::sleep(REDRAW_INTERVAL).await;
            result = fetch_status(client).await;
        }
    }

    /// Formats the status with `--rows` rows per table, or as many as fit the terminal.
    fn format_for_screen(&self, status: &ClusterOverview) -> String {
        let (columns, lines) = screen::screen_size().unwrap_or((usize::MAX, FALLBACK_SCREEN_LINES));
        // `redraw` keeps the last column free.
        let columns = columns.saturating_sub(1);
        let render = |rows| format_status(status, TopLayout { columns, rows });
        let fits = |rows: &usize| render(*rows).lines().count() < lines;
        let rows_max = || (1..lines).take_while(fits).last().unwrap_or(1);
        render(self.rows.unwrap_or_else(rows_max))
    }
}

/// Fetches the cluster's full status. Fails if the broker does not support that.
async fn fetch_status(client: &Client) -> Result<ClusterOverview, CommandError> {
    let status = client.status(StatusDetail::Everything).await?;
    status.ok_or_else(|| CommandError {
        hint: Some(
            "'corelog cluster health', 'corelog topic list' and 'corelog group list' work with it."
                .to_owned(),
        ),
        ..CommandError::refused("this broker reports no status: only corelog does")
    })
}
