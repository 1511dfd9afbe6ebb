//! How a test starts nodes with TLS and logins: by the commands that a user types.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An authority. One node uses its directory, and all others join by its token.
pub struct Secured {
    dir: PathBuf,
    token: String,
}

impl Secured {
    /// Runs `corelog security init` and `token`.
    ///
    /// # Panics
    /// If one of them fails.
    pub fn init(binary: impl AsRef<OsStr>, dir: impl Into<PathBuf>) -> Self {
        let dir = dir.into();
        let run = |name| {
            let mut command = Command::new(&binary);
            let output = command.args(["security", name, "--dir"]).arg(&dir).output();
            let output = output.expect("the binary is there");
            assert!(output.status.success(), "{output:?}");
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        };
        run("init");
        let token = run("token");
        Self { dir, token }
    }

    /// It has `client.properties` for the first administrator, and `authority.pem`.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn token(&self) -> &str {
        &self.token
    }

    /// What makes a node secure, by its index from 0; for [`crate::Setup::settings`] or [`crate::Serve::secured`]. All
    /// but the first one need `--join`.
    pub fn setting(&self, index: usize) -> (&'static str, String) {
        match index {
            0 => ("security.dir", self.dir.display().to_string()),
            _ => ("security.token", self.token.clone()),
        }
    }
}
