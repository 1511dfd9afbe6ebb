//! `corelog mirror include` and `exclude`: change which topics are mirrored.

use clap::Args;
use corelog_mirror::pair;
use serde_json::{Value, json};

use super::common::{Common, Failure, print, print_json, say};
use super::mirror::SourceArgs;
use super::mirror_switch::failure;
use super::terminal::visible;

/// The arguments of `corelog mirror include`.
#[derive(Args)]
pub(crate) struct IncludeArgs {
    /// The topics, by name or by a pattern such as 'orders-*'.
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    common: Common,
}

/// The arguments of `corelog mirror exclude`.
#[derive(Args)]
pub(crate) struct ExcludeArgs {
    /// The names of topics, or patterns that 'mirror run' no longer uses.
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    #[command(flatten)]
    common: Common,
}

/// Runs `mirror include`, which adds topics to the mirrored set.
pub(crate) async fn include(arguments: IncludeArgs) -> Result<(), Failure> {
    let destination = arguments.common.client().await?;
    let clusters = arguments.source.connect(destination).await?;
    let lines = pair::include(&clusters, &arguments.topics)
        .await
        .map_err(failure)?;
    if lines.is_empty() {
        say("These topics are mirrored or promoted already.");
    }
    print_lines(&arguments.common, &lines)
}

/// Runs `mirror exclude`, which keeps topics out of the mirrored set.
pub(crate) async fn exclude(arguments: ExcludeArgs) -> Result<(), Failure> {
    let destination = arguments.common.client().await?;
    let lines = pair::exclude(&destination, &arguments.topics).await?;
    print_lines(&arguments.common, &lines)
}

/// Prints pairs of a topic and a message, as lines or as JSON.
fn print_lines/*>print_topic_messages*/(common: &Common, lines: &[(String, String)]) -> Result<(), Failure> {
    let lines = lines.iter();
    if common.is_json() {
        let done = lines.map(|(topic, text)| json!({"topic": topic, "message": text}));
        return print_json(&json!({"done": Value::from_iter(done)}));
    }
    print(&String::from_iter(lines.map(|(topic, text)| {
        visible(&format!("{topic}: {text}")) + "\n"
    })))
}
