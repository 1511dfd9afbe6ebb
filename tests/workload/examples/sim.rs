//! Runs any number of seeds of a workload: `just sim --workload three --seeds 1000 --seed 7`.

use std::fmt;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use corelog_workload::cluster::{Copying, Loss, Repair};
use corelog_workload::{cluster, compact, log, seeds};

/// The workload `degraded` weighs the memory of nodes.
#[global_allocator]
static ALLOCATOR: corelog_fuzz::Counting = corelog_fuzz::Counting;

/// They run under faults, and a checker judges what clients saw.
const CHECKED: [&str; 14] = [
    "log",
    "moved",
    "compact",
    "one",
    "three",
    "five",
    "written",
    "rotten",
    "members",
    "absence",
    "degraded",
    "unguarded",
    "mirror",
    "switch",
];
/// They give figures, of which the tests say how large they may be.
const MEASURED: [&str; 9] = [
    "hang", "cut", "restart", "kill", "stop", "split", "repair", "chase", "yielding",
];

/// Seeds among which one must have the steps that `--with` names.
const SEARCHED_MAX: usize = 20_000;
const SAY_EVERY: Duration = Duration::from_secs(10);

struct Arguments {
    workload: String,
    seeds: u64,
    first: u64,
    failures_max: usize,
    /// Only seeds of `unguarded` run whose plan has all of these words.
    with: Vec<String>,
}

/// What all seeds went through so far; said every ten seconds.
struct Totals {
    seeds: u64,
    power_losses: u64,
    kills: u64,
    acknowledged: u64,
    said: Instant,
}

impl Totals {
    fn new() -> Self {
        Self {
            seeds: 0,
            power_losses: 0,
            kills: 0,
            acknowledged: 0,
            said: Instant::now(),
        }
    }

    fn add(&mut self, (power_losses, kills, acknowledged): (u32, u32, u64), of: u64) {
        self.seeds += 1;
        self.power_losses += u64::from(power_losses);
        self.kills += u64::from(kills);
        self.acknowledged += acknowledged;
        if self.said.elapsed() >= SAY_EVERY {
            self.said = Instant::now();
            eprintln!("{} of {of} seeds, {self}", self.seeds);
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            power_losses,
            kills,
            acknowledged,
            ..
        } = self;
        write!(
            f,
            "{power_losses} power losses, {kills} kills, {acknowledged} acknowledged"
        )
    }
}

fn arguments() -> Option<Arguments> {
    let mut found = Arguments {
        workload: "log".into(),
        seeds: 200,
        first: 0,
        failures_max: 10,
        with: Vec::new(),
    };
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let value = words.next()?;
        match word.as_str() {
            "--workload" => found.workload = value,
            "--seeds" => found.seeds = value.parse().ok()?,
            "--seed" => found.first = value.parse().ok()?,
            "--failures" => found.failures_max = value.parse().ok()?,
            "--with" => found.with.push(value),
            _ => return None,
        }
    }
    let name = found.workload.as_str();
    let is_known = CHECKED.contains(&name) || MEASURED.contains(&name);
    (is_known && (found.with.is_empty() || name == "unguarded")).then_some(found)
}

/// `name` is one of [`MEASURED`].
fn measure(name: &str, seed: u64) -> String {
    let pause = |loss| format!("{:?}", cluster::pause(seed, loss));
    let repair = |repair| format!("{:?}", cluster::repair(seed, repair));
    match name {
        "hang" => format!("{:?}", cluster::hang(seed)),
        "cut" => format!("{:?}", cluster::cut(seed)),
        "restart" => pause(Loss::Restart),
        "kill" => pause(Loss::Kill),
        "stop" => pause(Loss::Hang),
        "split" => pause(Loss::Cut),
        "yielding" => format!(
            "{:?}",
            Copying::ALL.map(|why| (why, cluster::yielding(seed, why)))
        ),
        "repair" => repair(Repair::Limited),
        _ => repair(Repair::Chased),
    }
}

/// Gives the report in words. `add` gets its power losses, kills and acknowledged writes.
fn run(name: &str, seed: u64, add: &dyn Fn((u32, u32, u64))) -> String {
    let nodes = match name {
        "one" => 1,
        "five" => 5,
        _ => 3,
    };
    match name {
        _ if MEASURED.contains(&name) => measure(name, seed),
        "log" | "moved" => {
            let setting = log::Setting {
                realigns: name == "moved",
                ..log::Setting::default()
            };
            let report = log::run(seed, &setting);
            add((report.power_losses, report.kills, report.acknowledged));
            format!("{report:?}")
        }
        "compact" => {
            let report = compact::run(seed, &compact::Setting::default());
            add((report.power_losses, report.kills, report.acknowledged));
            format!("{report:?}")
        }
        "unguarded" => {
            let report = cluster::unguarded(seed);
            add((report.power_losses, report.kills, report.acknowledged));
            format!("{report:?}")
        }
        "mirror" => {
            let (report, mirrored) = cluster::mirrored(seed, cluster::Feeders::Careful);
            add((report.power_losses, report.kills, report.acknowledged));
            format!("{report:?}, {mirrored:?}")
        }
        "switch" => {
            let report = cluster::switches(seed);
            add((
                report.harm.power_losses,
                report.harm.kills,
                report.acknowledged,
            ));
            format!("{report:?}")
        }
        "degraded" => {
            let report = cluster::degraded(seed, corelog_fuzz::held_bytes);
            add((0, 0, report.acknowledged as u64));
            format!("{report:?}")
        }
        "absence" => format!("whole after {:?}", cluster::absence(seed)),
        _ => {
            let setting = match name {
                "written" => cluster::Setting::written(seed),
                "rotten" => cluster::Setting::rotten(),
                "members" => cluster::Setting::members(),
                _ => cluster::Setting::of(nodes),
            };
            let report = cluster::run(seed, &setting);
            let harm = &report.harm;
            let acknowledged = report.counts.acknowledged as u64;
            add((harm.power_losses, harm.kills, acknowledged));
            format!("{report:?}")
        }
    }
}

fn main() -> ExitCode {
    let Some(arguments) = arguments() else {
        let names = [&CHECKED[..], &MEASURED].concat().join("|");
        eprintln!("usage: sim [--workload {names}] [--seeds N] [--seed FIRST] [--failures MAX]");
        eprintln!(
            "`unguarded` also takes --with WORDS, to run only seeds that draw such a step: --with Clock --with Restore"
        );
        return ExitCode::from(2);
    };
    let name = arguments.workload.as_str();
    let begin = Instant::now();
    let has_steps = |seed: &u64| {
        arguments
            .with
            .iter()
            .all(|words| cluster::unguarded_plan(*seed).contains(words))
    };
    if !(arguments.first..)
        .take(SEARCHED_MAX)
        .any(|seed| has_steps(&seed))
    {
        eprintln!(
            "no seed has {:?}. A plan looks like this: {}",
            arguments.with,
            cluster::unguarded_plan(0)
        );
        return ExitCode::from(2);
    }
    let range = (arguments.first..)
        .filter(has_steps)
        .take(arguments.seeds as usize);
    let totals = Mutex::new(Totals::new());
    let add = |faults| {
        if let Ok(mut totals) = totals.lock() {
            totals.add(faults, arguments.seeds);
        }
    };
    let (reports, failures) = seeds(name, range, arguments.failures_max, |seed| {
        run(name, seed, &add)
    });
    if arguments.seeds <= 20 {
        for (seed, report) in &reports {
            println!("seed {seed}: {report}");
        }
    }
    for failure in &failures {
        println!("seed {} FAILED: {}", failure.seed, failure.message);
    }
    let failed = failures.len();
    let seconds = begin.elapsed().as_secs_f64();
    let sound = reports.len();
    let totals = totals.lock().map(|t| t.to_string()).unwrap_or_default();
    println!("{name}: {sound} seeds sound, {failed} failed, {totals}, {seconds:.1} s");
    ExitCode::from(u8::from(failed > 0))
}
