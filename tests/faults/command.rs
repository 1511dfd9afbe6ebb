//! `corelog-faults NAME --rounds N --seed S`: one scenario against the binary that `BINARY` names.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use corelog_faults::{Outcome, Plan, Run, enter, remove, scenarios};

/// Injects one kind of fault into a broker under load and checks what its clients saw. Exit code 1:
/// an anomaly was found, and the history is kept.
#[derive(Parser)]
struct Arguments {
    name: Name,
    #[arg(long, default_value_t = 20)]
    rounds: u64,
    /// Brokers of the cluster that a NAME with `nodes` founds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=5))]
    nodes: u8,
    /// How long `nodes-degraded` lasts at least. It takes 100 s in any case.
    #[arg(long, default_value_t = 100)]
    seconds: u64,
    /// What `nodes-explain` provokes; all by default.
    #[arg(long, value_delimiter = ',')]
    only: Vec<scenarios::Situation>,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The broker to test.
    #[arg(long, env = "BINARY", default_value = "target/release/corelog")]
    binary: PathBuf,
    /// An earlier version of the broker, for clusters that run both; the same one if none is given.
    #[arg(long, env = "OLDER")]
    older: Option<PathBuf>,
    /// Data, histories and logs lie under it; on ext4 or XFS.
    #[arg(long, default_value = "target/faults")]
    dir: PathBuf,
    /// The first of ten ports on loopback.
    #[arg(long, default_value_t = 24_000)]
    port: u16,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Name {
    Kill,
    Cores,
    Stop,
    TornTail,
    Hole,
    BitFlip,
    Sectors,
    DiskFull,
    IoError,
    Power,
    SlowDisk,
    SmallDisk,
    Clock,
    /// Three nodes: how long producers stand still when one goes.
    Failover,
    NodesKill,
    NodesDown,
    NodesStop,
    NodesCut,
    /// Three nodes on small disks, for `--seconds`: one is dead, then one is slow, then one is full.
    NodesDegraded,
    /// Seven troubles on three nodes: keeps what the status page, `top` and `cluster health` say of each.
    NodesExplain,
    NodesMembers,
    /// A random operator, on one to five nodes whatever `--nodes` says.
    NodesOperator,
    NodesTransactions,
    /// Nodes change between the binary and the one of `--older`.
    NodesVersions,
    NodesFlips,
    /// 500 flips in each round, all on one node.
    NodesRot,
    /// The harness itself, with a debug build: only that has the planted bugs.
    Planted,
}

impl Name {
    fn text(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    async fn run(
        self,
        run: &mut Run,
        duration: Duration,
        only: &[scenarios::Situation],
    ) -> Result<(), String> {
        match self {
            Self::Kill => scenarios::kill(run).await,
            Self::Cores => scenarios::cores(run).await,
            Self::Stop => scenarios::stop(run).await,
            Self::TornTail => scenarios::torn_tail(run).await,
            Self::Hole => scenarios::hole(run).await,
            Self::BitFlip => scenarios::bit_flip(run).await,
            Self::Sectors => scenarios::sectors(run).await,
            Self::DiskFull => scenarios::disk_full(run).await,
            Self::IoError => scenarios::io_error(run).await,
            Self::Power => scenarios::power(run).await,
            Self::SlowDisk => scenarios::slow_disk(run).await,
            Self::SmallDisk => scenarios::small_disk(run).await,
            Self::Clock => scenarios::clock(run).await,
            Self::Failover => scenarios::failover(run).await,
            Self::NodesKill => scenarios::nodes_kill(run).await,
            Self::NodesDown => scenarios::nodes_down(run).await,
            Self::NodesStop => scenarios::nodes_stop(run).await,
            Self::NodesCut => scenarios::nodes_cut(run).await,
            Self::NodesDegraded => scenarios::nodes_degraded(run, duration).await,
            Self::NodesExplain => scenarios::nodes_explain(run, only).await,
            Self::NodesMembers => scenarios::nodes_members(run).await,
            Self::NodesOperator => scenarios::nodes_operator(run).await,
            Self::NodesTransactions => scenarios::nodes_transactions(run).await,
            Self::NodesVersions => scenarios::nodes_versions(run).await,
            Self::NodesFlips => scenarios::nodes_flips(run).await,
            Self::NodesRot => scenarios::nodes_rot(run).await,
            Self::Planted => scenarios::planted(run).await,
        }
    }
}

async fn run(arguments: Arguments) -> Result<Outcome, String> {
    if matches!(arguments.name, Name::NodesCut) {
        enter();
    }
    let name = arguments.name.text();
    let dir = arguments.dir.join(&name);
    remove(&dir)?;
    let plan = Plan {
        older: arguments.older.unwrap_or_else(|| arguments.binary.clone()),
        binary: arguments.binary,
        dir: dir.clone(),
        port: arguments.port,
        rounds: arguments.rounds,
        nodes: arguments.nodes,
        seed: arguments.seed,
        progress: true,
        environment: Vec::new(),
    };
    let mut run = Run::new(&name, plan)?;
    let duration = Duration::from_secs(arguments.seconds);
    arguments
        .name
        .run(&mut run, duration, &arguments.only)
        .await?;
    if run.outcome.is_clean() {
        remove(&dir)?;
    }
    Ok(run.outcome)
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // First, so that it is known however the run ends.
    eprintln!("corelog-faults: --seed {}", arguments.seed);
    match run(arguments).await {
        Ok(outcome) => {
            println!("{outcome}");
            ExitCode::from(u8::from(!outcome.is_clean()))
        }
        Err(what) => {
            eprintln!("corelog-faults: {what}");
            ExitCode::from(2)
        }
    }
}
