//! `corelog mirror end-reverse`, `unfence` and `reattach`, for when a cluster is lost.

use clap::Args;
use corelog_mirror::switch::{EndReverse, Reattach, Unfence};

use super::common::Failure;
use super::mirror::SourceArgs;
use super::mirror_switch::{Choice, failure};

#[derive(Args)]
pub(crate) struct EndReverseArgs {
    #[command(flatten)]
    choice: Choice,
}

#[derive(Args)]
pub(crate) struct UnfenceArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Keep the ACL that denies Write to this principal, because it is your own. Can be repeated.
    #[arg(long, value_name = "User:NAME")]
    keep: Vec<String>,
    #[command(flatten)]
    choice: Choice,
}

#[derive(Args)]
pub(crate) struct ReattachArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    choice: Choice,
}

pub(crate) async fn end_reverse(arguments: EndReverseArgs) -> Result<(), Failure> {
    let choice = arguments.choice;
    let command = EndReverse {
        destination: choice.common.client().await?,
    };
    let plan = command.plan(&choice.topics).await.map_err(failure)?;
    choice
        .carry_out(plan.lines.clone(), command.run(plan))
        .await
}

pub(crate) async fn unfence(arguments: UnfenceArgs) -> Result<(), Failure> {
    let choice = arguments.choice;
    let command = Unfence {
        source: arguments.source.client().await?,
        keep: arguments.keep,
    };
    let plan = command.plan(&choice.topics).await.map_err(failure)?;
    choice
        .carry_out(plan.lines.clone(), command.run(plan))
        .await
}

pub(crate) async fn reattach(arguments: ReattachArgs) -> Result<(), Failure> {
    let choice = arguments.choice;
    let destination = choice.common.client().await?;
    let command = Reattach {
        sides: arguments.source.connect(destination).await?,
    };
    let plan = command.plan(&choice.topics).await.map_err(failure)?;
    choice
        .carry_out(plan.lines.clone(), command.run(plan))
        .await
}
