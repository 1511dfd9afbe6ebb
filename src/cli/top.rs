//! `corelog top`.

use std::process::ExitCode;

use clap::Args;
use corelog_client::Client;
use corelog_metrics::{Detail, Status};

use super::common::{Common, Failure, print, run};
use super::keyboard::until_quit;
use super::screen::{self, REDRAW_EVERY, redraw};
use super::terminal::visible;
use super::top_text::{Layout, text};

/// Rows of each table, unless the terminal has less room.
const ROWS: usize = 10;

/// Show what the cluster does and what is wrong with it: hints, nodes, topics, groups and clients. On a terminal it
/// goes on until you press q or Ctrl-C.
#[derive(Args)]
pub(super) struct Top {
    /// Print once and end. That is also done for JSON, and where the output is no terminal.
    #[arg(long)]
    once: bool,
    /// Show so many topics, groups, clients and moves; by default 10, or as many as fit.
    #[arg(short = 'n', long, value_name = "N")]
    rows: Option<usize>,
    #[command(flatten)]
    common: Common,
}

impl Top {
    pub(super) fn run(self) -> ExitCode {
        run(self.show())
    }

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

    async fn follow(&self, client: &Client, status: Status) -> Result<(), Failure> {
        let mut looked = Ok(status);
        loop {
            redraw(&match looked {
                Ok(status) => self.filling_the_screen(&status),
                Err(Failure { message, .. }) => format!("not known\n  {}\n", visible(&message)),
            })?;
            tokio::time::sleep(REDRAW_EVERY).await;
            looked = look(client).await;
        }
    }

    fn filling_the_screen(&self, status: &Status) -> String {
        let (columns, lines) = screen::size().unwrap_or((usize::MAX, 4 * ROWS));
        let columns = columns.saturating_sub(1);
        let with = |rows| text(status, Layout { columns, rows });
        let fits = |rows: &usize| with(*rows).lines().count() < lines;
        let most = || (1..lines).take_while(fits).last().unwrap_or(1);
        with(self.rows.unwrap_or_else(most))
    }
}

async fn look(client: &Client) -> Result<Status, Failure> {
    let status = client.status(Detail::Everything).await?;
    status.ok_or_else(|| Failure {
        hint: Some(
            "'corelog cluster health', 'corelog topic list' and 'corelog group list' work with it."
                .to_owned(),
        ),
        ..Failure::refused("this broker tells no status: that needs corelog 0.2.0 or later")
    })
}
