//! The file of a run's events.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::findings::Findings;
use crate::{Anomalies, Counts, Event, Kind, Op};

/// A history that is being written, and checked as it is.
pub struct History {
    begin: Instant,
    path: PathBuf,
    file: BufWriter<File>,
    findings: Findings,
}

impl History {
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

    /// # Panics
    /// If the file cannot be written: without a history there is no outcome.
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

    /// What was found so far; the file is complete up to here.
    ///
    /// # Panics
    /// As [`History::add`].
    pub fn findings(&mut self) -> (&Anomalies, Counts) {
        let flushed = self.file.flush();
        flushed.unwrap_or_else(|e| panic!("write {}: {e}", self.path.display()));
        let counts = self.findings.counts();
        (self.findings.anomalies(), counts)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks a history that was kept.
    ///
    /// # Errors
    /// If the file cannot be read, or a line is no event.
    pub fn check(path: &Path) -> io::Result<(Anomalies, Counts)> {
        let mut findings = Findings::default();
        for line in BufReader::new(File::open(path)?).lines() {
            findings.apply(&serde_json::from_str(&line?)?);
        }
        Ok((findings.anomalies().clone(), findings.counts()))
    }
}
