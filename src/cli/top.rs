//! `corelog top`: a live overview of the cluster.

use std::process::ExitCode;

use clap::Args;
use corelog_client::Client;
use corelog_metrics::{Detail, Status};

use super::common::{Common, Failure, print, run};
use super::keyboard::until_quit;
use super::screen::{self, REDRAW_EVERY, redraw};
use super::terminal::visible;
use super::top_text::{Layout, text};

/// The default number of rows per table, when the status is printed once.
const ROWS/*>DEFAULT_ROWS*/: usize = 10;

/// The height that is assumed for a terminal whose size is unknown.
const FALLBACK_SCREEN_LINES: usize = 4 * ROWS;

/// Show the cluster's activity and problems: hints, nodes, topics, groups and clients. On a
/// terminal, it refreshes until you press q or Ctrl-C.
#[derive(Args)]
pub(super) struct Top/*>TopArgs*/ {
    /// Print once and exit. This is implied for JSON, and if the output is not a terminal.
    #[arg(long)]
    once: bool,
    /// The number of topics, groups, clients and moves to show. Default: 10, or as many as fit the
    /// terminal.
    #[arg(short = 'n', long, value_name = "N")]
    rows: Option<usize>,
    #[command(flatten)]
    common: Common,
}

impl Top {
    pub(super) fn run(self) -> ExitCode {
        run(self.show())
    }

    /// Prints the status once, or keeps refreshing it on a terminal.
    async fn show(self) -> Result<(), Failure> {
        let client = self.common.client_with(screen::impatient()).await?;
        let status = look(&client).await?;
        if self.common.is_json() {
            return print(&(status.to_json() + "\n"));
        }
        if self.once || !screen::is_terminal() {
            let columns = usize::MAX;
            let rows = self.rows.unwrap_or(ROWS);
            return print(&text(&status, Layout { columns, rows }));
        }
        until_quit(self.follow(&client, status)).await
    }

    /// Draws `status`, and then fetches and redraws it periodically. A failed fetch is shown in its
    /// place.
    async fn follow/*>refresh_loop*/(&self, client: &Client, status: Status) -> Result<(), Failure> {
        let mut result = Ok(status);
        loop {
            redraw(&match result {
                Ok(status) => self.filling_the_screen(&status),
                Err(Failure { message, .. }) => format!("not known\n  {}\n", visible(&message)),
            })?;
            tokio::time::sleep(REDRAW_EVERY).await;
            result = look(client).await;
        }
    }

    /// Formats the status with `--rows` rows per table, or as many as fit the terminal.
    fn filling_the_screen/*>format_for_screen*/(&self, status: &Status) -> String {
        let (columns, lines) = screen::size().unwrap_or((usize::MAX, FALLBACK_SCREEN_LINES));
        // `redraw` keeps the last column free.
        let columns = columns.saturating_sub(1);
        let render = |rows| text(status, Layout { columns, rows });
        let fits = |rows: &usize| render(*rows).lines().count() < lines;
        let rows_max = || (1..lines).take_while(fits).last().unwrap_or(1);
        render(self.rows.unwrap_or_else(rows_max))
    }
}

/// Fetches the cluster's full status. Fails if the broker does not support that.
async fn look/*>fetch_status*/(client: &Client) -> Result<Status, Failure> {
    let status = client.status(Detail::Everything).await?;
    status.ok_or_else(|| Failure {
        hint: Some(
            "'corelog cluster health', 'corelog topic list' and 'corelog group list' work with it."
                .to_owned(),
        ),
        ..Failure::refused("this broker reports no status: that needs corelog 0.2.0 or later")
    })
}
