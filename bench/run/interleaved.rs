//! `corelog bench run --against`: runs one load on two clusters alternately, so that changes on the
//! host affect both.

use crate::output::earlier;
use crate::{Comparison, Error, ErrorKind, RunSettings, StopSignal, compare, run};

/// The output subdirectories of side A, the other cluster, and side B, the cluster in the settings.
const SIDE_DIRS: [&str; 2] = ["a", "b"];

/// Runs the benchmark `rounds` times on each of two clusters, alternately, and compares the
/// results.
///
/// A is the cluster at `other_bootstrap`, and B the one in `settings`. Each run writes a
/// subdirectory in the directory of its side.
///
/// # Errors
/// Any error of [`run()`] or [`compare()`].
pub fn run_against(
    settings: &RunSettings,
    other_bootstrap: &[String],
    rounds: usize,
    command: &[String],
    stop: &StopSignal,
    on_progress: &mut dyn FnMut(&str),
) -> Result<Comparison, Error> {
    let out = &settings.out;
    settings.validate()?;
    if let Some(message) =
        earlier::move_aside(out, &[SIDE_DIRS, ["compare.json", "report.html"]].concat())?
    {
        on_progress(&message);
    }

    let clusters = [other_bootstrap, &settings.target.bootstrap];
    for round in 1..=rounds {
        for (side, bootstrap) in SIDE_DIRS.into_iter().zip(clusters) {
            on_progress(&format!("round {round}, {}:", bootstrap.join(",")));

            let mut settings = settings.clone();
            settings.target.bootstrap = bootstrap.to_vec();
            // Leading zeros make the directories sort in the order of their rounds.
            settings.out = out.join(side).join(format!("{round:03}"));

            run(&settings, command, stop, on_progress)?;
            if stop.is_requested() {
                let message = format!("interrupted: {} has the runs so far", out.display());
                return Err(Error::new(ErrorKind::Refused, message));
            }
        }
    }

    compare(&out.join(SIDE_DIRS[0]), &out.join(SIDE_DIRS[1]), Some(out))
}
