//! What a test finds around it: the binary, free ports, and whether a broker has started.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};

/// `BINARY`, or the one that `cargo build` makes beside these tests.
///
/// # Panics
/// If it was not built.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("BINARY") {
        // Tests run in the crate's folder, and whoever sets it thinks of the workspace's.
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        return workspace.join(path);
    }
    let test = std::env::current_exe().expect("a test has a file");
    let target = test.parent().and_then(Path::parent);
    let path = target.expect("it is in deps").join("corelog");
    assert!(
        path.exists(),
        "{} is missing: `cargo build`",
        path.display()
    );
    path
}

/// The first of six free ports on 127.0.0.1. Below those that the kernel gives to clients, of which
/// a load takes one after the other, also between this look and the start of a broker; tests beside
/// each other and beside those of other processes get others.
///
/// # Panics
/// If there are none.
pub fn free_ports() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    for _ in 0..1000 {
        let number = std::process::id() * 64 + NEXT.fetch_add(1, Ordering::Relaxed);
        let port = u16::try_from(11_000 + number % 3_250 * 6).expect("it is below 30,500");
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if (0..6).all(|next| is_free(port + next)) {
            return port;
        }
    }
    panic!("no six free ports");
}

/// Waits until a broker says what to try, which it does once it serves. False if it ends before.
///
/// # Panics
/// If its output is not piped, or was taken already.
pub fn is_started(broker: &mut Child) -> bool {
    let output = broker.stdout.take().expect("its output is piped");
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    lines.any(|line| line.starts_with("Try:"))
}

/// Says that a check can't run on this machine. The line passes the capture of `cargo test`, which hides what a test
/// that succeeds has printed. `.ci/run` fails for the word `SKIPPED`.
pub fn say_skipped(check: &str, why: &str) {
    // Nobody is left to tell if this fails.
    let _ = std::io::stderr().write_all(format!("\n{check}: SKIPPED: {why}\n").as_bytes());
}

/// Runs a command that must succeed.
///
/// # Errors
/// What it complains about.
pub(crate) fn succeed(command: &mut Command) -> Result<Output, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|e| format!("{name}: {e}"))?;
    if output.status.success() {
        return Ok(output);
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("{name}: {}", error.trim()))
}
