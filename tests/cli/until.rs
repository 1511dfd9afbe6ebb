//! Commands that are repeated until the cluster has come to what a test waits for.

use super::*;

/// Ample on a busy machine; nothing waits for it to pass.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(120);

/// Runs a command until it succeeds. Gives what it prints.
#[track_caller]
pub(super) fn until(address: &str, command: &[&str]) -> String {
    until_it(address, command, |(code, ..)| *code == 0).1
}

/// Runs a command until it ends as wanted.
#[track_caller]
pub(super) fn until_it(address: &str, command: &[&str], holds: impl Fn(&Ended) -> bool) -> Ended {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let ended = run(address, command, "");
        if holds(&ended) {
            return ended;
        }
        let (code, out, why) = ended;
        assert!(Instant::now() < deadline, "{command:?}: {code}: {out}{why}");
        poll_pause();
    }
}

/// Runs a command until it succeeds. Gives what it prints with `--format json`.
#[track_caller]
pub(super) fn json(address: &str, command: &[&str]) -> Value {
    until_json(address, command, |_| true)
}

/// Runs a command until it succeeds, and prints what is wanted.
#[track_caller]
pub(super) fn until_json(address: &str, command: &[&str], holds: impl Fn(&Value) -> bool) -> Value {
    let command = [command, &["--format", "json"]].concat();
    let parse = |out: &str| serde_json::from_str(out).unwrap();
    let is_wanted = |(code, out, _): &Ended| *code == 0 && holds(&parse(out));
    parse(&until_it(address, &command, is_wanted).1)
}

/// Runs a command that fails without the 30 s for which a client tries again. One that does try again takes that long
/// each time, so a slow run is repeated.
#[track_caller]
pub(super) fn without_retries<T>(command: impl Fn() -> T) -> T {
    for _ in 0..3 {
        let start = Instant::now();
        let ended = command();
        if start.elapsed() < Duration::from_secs(25) {
            return ended;
        }
    }
    panic!("the command tries again");
}
