//! Writes the events of a run to a file, and checks them.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::findings::Findings;
use crate::{Anomalies, Counts, Event, Kind, Op};

/// Records the events of clients in a file, and passes each one to the checker.
pub struct History {
    begin/*>started_at*/: Instant,
    path: PathBuf,
    file: BufWriter<File>,
    findings/*>checker*/: Findings,
}

impl History {
    /// Starts an empty history in the file at `path`.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn create(path: &Path) -> io::Result<Self> {
        Ok(Self {
            begin: Instant::now(),
            path: path.to_owned(),
            file: BufWriter::new(File::create(path)?),
            findings: Findings::default(),
        })
    }

    /// Appends an event with the current time.
    ///
    /// # Panics
    /// If the file cannot be written, because a run without a history has no outcome.
    pub fn add(&mut self, process: u32, kind: Kind, op: Op) {
        let us = u64::try_from(self.begin.elapsed().as_micros()).unwrap_or(u64::MAX);
        let event = Event {
            us,
            process,
            kind,
            op,
        };
        let written = serde_json::to_writer(&mut self.file, &event).map_err(io::Error::from);
        let written = written.and_then(|()| self.file.write_all(b"\n"));
        written.unwrap_or_else(|e| panic!("write {}: {e}", self.path.display()));
        self.findings.apply(&event);
    }

    /// Flushes the file, and returns the anomalies and record counts so far.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn findings(&mut self) -> (&Anomalies, Counts) {
        let flushed = self.file.flush();
        flushed.unwrap_or_else(|e| panic!("write {}: {e}", self.path.display()));
        let counts = self.findings.counts();
        (self.findings.anomalies(), counts)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks the history file of an earlier run.
    ///
    /// # Errors
    /// If the file cannot be read, or a line is not an event.
    pub fn check/*>check_file*/(path: &Path) -> io::Result<(Anomalies, Counts)> {
        let mut checker = Findings::default();
        for line in BufReader::new(File::open(path)?).lines() {
            checker.apply(&serde_json::from_str(&line?)?);
        }
        Ok((checker.anomalies().clone(), checker.counts()))
    }
}
