//! The subcommands, and what runs each.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use super::{
    acl, bench, cluster, common, completions, consume, group, produce, quota, reference, topic,
    txn, user,
};

/// An event broker that flushes to disk before it acknowledges, and speaks Kafka's protocol.
#[derive(Parser)]
#[command(name = "corelog", version, max_term_width = 100, after_help = EXIT_CODES)]
struct Arguments<L: Local> {
    #[command(subcommand)]
    command: Command<L>,
}

/// Subcommands that do not speak to a broker: they run one, or look at its files.
pub trait Local: Subcommand {
    fn run(self) -> ExitCode;
}

const EXIT_CODES: &str = "Exit codes: 0 done, 1 refused or corrupt, 2 wrong usage or input, \
    3 no broker answers, 4 done in part.";

#[derive(Subcommand)]
enum Command<L: Local> {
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

/// Runs what the command line says. Bad usage ends the process with code 2.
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
