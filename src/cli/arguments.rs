//! Parses the command line, and dispatches to the subcommand.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use super::{
    acl, bench, cluster, common, completions, consume, group, produce, quota, reference, topic,
    txn, user,
};

/// An event broker that flushes to disk before it acknowledges, and speaks Kafka's protocol.
#[derive(Parser)]
#[command(name = "corelog", version, max_term_width = 100, after_help = EXIT_CODES_HELP)]
struct CliArgs<L: LocalCommand> {
    #[command(subcommand)]
    command: TopLevelCommand<L>,
}

/// The subcommands that the binary adds. They connect to no broker: they run one, or inspect its
/// files.
pub trait LocalCommand: Subcommand {
    /// Runs the subcommand, and returns the exit code of the process.
    fn run(self) -> ExitCode;
}

const EXIT_CODES_HELP: &str = "Exit codes: 0 success, 1 refused or corrupt, 2 invalid usage or input, \
    3 no broker responds, 4 partial success.";

/// The subcommands of `corelog`.
#[derive(Subcommand)]
enum TopLevelCommand<L: LocalCommand> {
    #[command(flatten)]
    Local(L),
    #[command(alias = "topics")]
    Topic(topic::TopicArgs),
    Produce(produce::ProduceArgs),
    Consume(consume::ConsumeArgs),
    #[command(aliases = ["groups", "consumer-groups"])]
    Group(group::GroupArgs),
    #[command(alias = "transactions")]
    Txn(txn::TxnArgs),
    Cluster(cluster::ClusterArgs),
    Mirror(super::mirror::MirrorArgs),
    Tier(super::tier::TierArgs),
    Top(super::top::TopArgs),
    #[command(alias = "users")]
    User(user::UserArgs),
    #[command(alias = "acls")]
    Acl(acl::AclArgs),
    #[command(alias = "quotas")]
    Quota(quota::QuotaArgs),
    Bench(bench::BenchArgs),
    Generate(super::generate::GenerateArgs),
    Completions(completions::CompletionsArgs),
    ManPages(super::man_pages::ManPagesArgs),
    /// Print the help of all commands as Markdown.
    Reference,
    /// Print the version of this program.
    Version,
}

/// Parses the command line and runs its subcommand. Invalid usage ends the process with code 2.
pub fn run<L: LocalCommand>() -> ExitCode {
    corelog_logging::install();
    match CliArgs::<L>::parse().command {
        TopLevelCommand::Local(local) => local.run(),
        TopLevelCommand::Topic(topic) => topic.run(),
        TopLevelCommand::Produce(produce) => produce.run(),
        TopLevelCommand::Consume(consume) => consume.run(),
        TopLevelCommand::Group(group) => group.run(),
        TopLevelCommand::Txn(txn) => txn.run(),
        TopLevelCommand::Cluster(cluster) => cluster.run(),
        TopLevelCommand::Mirror(mirror) => mirror.run(),
        TopLevelCommand::Tier(tier) => tier.run(),
        TopLevelCommand::Top(top) => top.run(),
        TopLevelCommand::User(user) => user.run(),
        TopLevelCommand::Acl(acl) => acl.run(),
        TopLevelCommand::Quota(quota) => quota.run(),
        TopLevelCommand::Bench(bench) => bench.run(),
        TopLevelCommand::Generate(generate) => generate.run(),
        TopLevelCommand::Completions(completions) => completions.run(CliArgs::<L>::command()),
        TopLevelCommand::ManPages(pages) => pages.run(CliArgs::<L>::command()),
        TopLevelCommand::Reference => {
            let page = reference::render_markdown(CliArgs::<L>::command());
            common::run(async move { common::print(&page) })
        }
        TopLevelCommand::Version => {
            let version = CliArgs::<L>::command().render_version();
            common::run(async move { common::print(&version) })
        }
    }
}
