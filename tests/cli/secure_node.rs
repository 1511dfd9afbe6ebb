//! A broker with TLS and logins, and commands that run on its host.

use std::fs::File;
use std::path::PathBuf;

use corelog_faults::Secured;

use super::until::WAIT_MAX;
use super::*;

pub(super) struct SecureNode {
    /// It ends before its directory is removed.
    pub(super) process: Process,
    pub(super) address: String,
    pub(super) native: String,
    secured: Secured,
    dir: TempDir,
}

impl SecureNode {
    pub(super) fn start(arguments: &[&str]) -> Self {
        let dir = scratch();
        let address = free_address();
        let native = free_address();
        let secured = Secured::init(BINARY, dir.path().join("security"));
        let log = File::create(dir.path().join("log")).unwrap();
        let serve = Serve::new(BINARY).kafka(&address).native(&native);
        let serve = serve
            .secured(&secured, 0)
            .args(arguments)
            .data(dir.path().join("data"));
        let process = serve
            .with(|c| c.stderr(log).env_remove("CORELOG_REWRITE"))
            .start();
        let node = Self {
            process,
            address,
            native,
            secured,
            dir,
        };
        // The first administrator is created soon after the start.
        let admin = node.security().join("client.properties");
        node.until(
            &format!("user list -b {} -F {}", node.address, admin.display()),
            |(code, ..)| *code == 0,
        );
        node
    }

    pub(super) fn security(&self) -> &Path {
        self.secured.dir()
    }

    /// In the directory in which commands run, which is also their user's home.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs a command line as somebody who may read the node's security directory. Its input is the file `input`.
    pub(super) fn run(&self, line: &str) -> Ended {
        let mut command = Command::new("timeout");
        command.args(["300", BINARY]).args(line.split(' '));
        command.env_clear().env("HOME", self.dir.path());
        command.env("CORELOG_SECURITY__DIR", self.security());
        command.stdin(File::open(self.path("input")).map_or_else(|_| Stdio::null(), Stdio::from));
        let ended = command.current_dir(self.dir.path()).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (
            ended.status.code().unwrap(),
            text(ended.stdout),
            text(ended.stderr),
        )
    }

    #[track_caller]
    pub(super) fn until(&self, line: &str, holds: impl Fn(&Ended) -> bool) -> Ended {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let ended = self.run(line);
            if holds(&ended) {
                return ended;
            }
            assert!(Instant::now() < deadline, "{line}: {ended:?}");
            poll_pause();
        }
    }

    /// What a command prints that succeeds.
    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        let (code, out, error) = self.run(line);
        assert_eq!(code, 0, "{line}: {out}{error}");
        out
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --format json"))).unwrap()
    }

    /// The command ends with this code and says all these words, before the 30 s for which a client would try again.
    #[track_caller]
    pub(super) fn fails(&self, line: &str, expected: i32, words: &[&str]) {
        let (code, out, error) = super::until::without_retries(|| self.run(line));
        let says_all = words.iter().all(|word| error.contains(word));
        assert!(code == expected && says_all, "{line}: {code}: {out}{error}");
    }

    /// Creates a user, and keeps its settings in `NAME.java` and `NAME.librdkafka`. Gives its password.
    pub(super) fn create_user(&self, name: &str) -> String {
        let created = self.json(&format!("user create {name}"));
        for client in ["java", "librdkafka"] {
            let settings = created[client].as_str().unwrap();
            fs::write(self.path(&format!("{name}.{client}")), settings).unwrap();
        }
        created["password"].as_str().unwrap().to_owned()
    }

    /// The files of the log, the audit log and the data directory that have this text.
    pub(super) fn files_with(&self, text: &str) -> String {
        let mut grep = Command::new("grep");
        grep.args(["-rlaF", "-e", text, "log", "data"]);
        let found = grep.current_dir(self.dir.path()).output().unwrap();
        assert!(found.stderr.is_empty(), "{found:?}");
        String::from_utf8(found.stdout).unwrap()
    }
}
