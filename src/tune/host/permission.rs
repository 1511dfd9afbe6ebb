//! Whether this process may change the host.

use std::path::Path;

use super::files::Host;
use super::mounts::Mount;
use crate::error::{Error, Kind};

impl Host {
    /// Looks at a few files, and writes none.
    ///
    /// # Errors
    /// `Forbidden`, with what to do. A container is told first, because root would not help there.
    pub fn check_may_change(&self) -> Result<(), Error> {
        let forbidden = |message: String| Err(Error::new(Kind::Forbidden, message));
        let on_the_host = "as in a container: run 'corelog tune' on the host";
        for folder in ["/sys", "/proc/sys"] {
            if Mount::of(self, Path::new(folder)).is_some_and(|mount| mount.has_option("ro")) {
                return forbidden(format!("{folder} is read-only, {on_the_host}"));
            }
        }
        let users = self.line("/proc/self/uid_map");
        if users.is_some_and(|users| !users.starts_with("0 0 ")) {
            return forbidden(format!("root here is not the host's root, {on_the_host}"));
        }
        // The real user stands first, the effective one second.
        match self.field("/proc/self/status", "Uid:").get(1) {
            Some(user) if user == "0" => Ok(()),
            Some(_) => forbidden("only root can change the host's settings: use sudo".into()),
            None => forbidden(format!("/proc is not mounted, {on_the_host}")),
        }
    }
}
