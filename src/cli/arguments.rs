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
struct Arguments/*>CliArgs*/<L: Local> {
    #[command(subcommand)]
    command: Command<L>,
}

/// The subcommands that the binary adds. They connect to no broker: they run one, or inspect its
/// files.
pub trait Local/*>LocalCommand*/: Subcommand {
    /// Runs the subcommand, and returns the exit code of the process.
    fn run(self) -> ExitCode;
}

const EXIT_CODES_HELP: &str = "Exit codes: 0 success, 1 refused or corrupt, 2 invalid usage or input, \
    3 no broker responds, 4 partial success.";

/// The subcommands of `corelog`.
#[derive(Subcommand)]
enum Command/*>TopLevelCommand*/<L: Local> {
    #[command(flatten)]
    Local(L),
    #[command(alias = "topics")]
    Topic(topic::Topic),
    Produce(produce::Produce),
    Consume(consume::Consume),
    #[command(aliases = ["groups", "consumer-groups"])]
    Group(group::Group),
    #[command(alias = "transactions")]
    Txn(txn::Txn),
    Cluster(cluster::Cluster),
    Mirror(super::mirror::Mirror),
    Top(super::top::Top),
    #[command(alias = "users")]
    User(user::User),
    #[command(alias = "acls")]
    Acl(acl::Acls),
    #[command(alias = "quotas")]
    Quota(quota::Quota),
    Bench(bench::Bench),
    Generate(super::generate::Generate),
    Completions(completions::Completions),
    ManPages(super::man_pages::ManPages),
    /// Print the help of all commands as Markdown.
    Reference,
    /// Print the version of this program.
    Version,
}

/// Parses the command line and runs its subcommand. Invalid usage ends the process with code 2.
pub fn run<L: Local>() -> ExitCode {
    corelog_logging::install();
    match Arguments::<L>::parse().command {
        Command::Local(local) => local.run(),
        Command::Topic(topic) => topic.run(),
        Command::Produce(produce) => produce.run(),
        Command::Consume(consume) => consume.run(),
        Command::Group(group) => group.run(),
        Command::Txn(txn) => txn.run(),
        Command::Cluster(cluster) => cluster.run(),
        Command::Mirror(mirror) => mirror.run(),
        Command::Top(top) => top.run(),
        Command::User(user) => user.run(),
        Command::Acl(acl) => acl.run(),
        Command::Quota(quota) => quota.run(),
        Command::Bench(bench) => bench.run(),
        Command::Generate(generate) => generate.run(),
        Command::Completions(completions) => completions.run(Arguments::<L>::command()),
        Command::ManPages(pages) => pages.run(Arguments::<L>::command()),
        Command::Reference => {
            let page = reference::markdown(Arguments::<L>::command());
            common::run(async move { common::print(&page) })
        }
        Command::Version => {
            let version = Arguments::<L>::command().render_version();
            common::run(async move { common::print(&version) })
        }
    }
}
