//! Tracks and reports the deliveries of `corelog produce`.

use std::collections::VecDeque;
use std::future::pending;
use std::io::{self, Write};

use corelog_client::{Delivered, Delivery, Error};

use super::common::{EXIT_PARTIAL, Failure, has_code, say};

/// The number of failed records that are printed individually. The rest are only counted.
const TOLD_MAX/*>PRINTED_FAILURES_MAX*/: u64 = 10;

/// The pending deliveries in input order, each with its line number.
#[derive(Default)]
pub(super) struct Flying/*>InFlightRecords*/(VecDeque<(u64, Delivery)>);

impl Flying {
    pub(super) fn push(&mut self, line: u64, delivery: Delivery) {
        self.0.push_back((line, delivery));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits for the oldest delivery, and returns its line number and result. Never returns if
    /// there is none. Cancel-safe.
    pub(super) async fn next/*>next_outcome*/(&mut self) -> (u64, Result<Delivered, Error>) {
        let Some((line, delivery)) = self.0.front_mut() else {
            return pending().await;
        };
        // Remove the delivery only after the await, so that a cancelled call doesn't lose it.
        let next = (*line, delivery.await);
        self.0.pop_front();
        next
    }
}

/// Prints and counts the outcomes of produced records, and derives the command's exit code.
pub(super) struct Tally/*>DeliveryTally*/ {
    /// Whether deliveries are not printed, because of `--quiet` or a failed output. Records are
    /// still written.
    quiet: bool,
    delivered/*>delivered_count*/: u64,
    failed/*>failed_count*/: u64,
    /// The first fatal failure, or else the first failure of any record.
    first/*>first_failure*/: Option<Failure>,
    /// Whether a failure has occurred that later records would have too.
    is_over/*>has_fatal_error*/: bool,
    /// The error of a failed write to standard output.
    output/*>output_error*/: Option<io::Error>,
    /// The error for invalid input, which has ended the reading.
    pub(super) wrong/*>input_error*/: Option<Failure>,
}

impl Tally {
    pub(super) fn new(quiet: bool) -> Self {
        Self {
            quiet,
            delivered: 0,
            failed: 0,
            first: None,
            is_over: false,
            output: None,
            wrong: None,
        }
    }

    /// Counts a delivered record, and prints its line unless the output is quiet.
    pub(super) fn delivered/*>record_delivery*/(&mut self, format_line: impl FnOnce() -> String) {
        self.delivered += 1;
        if self.quiet {
            return;
        }
        if let Err(error) = writeln!(io::stdout().lock(), "{}", format_line()) {
            self.quiet = true;
            self.output = Some(error);
        }
    }

    /// Counts a failed record, notes whether the error is fatal, and prints the first few errors.
    pub(super) fn failed/*>record_failure*/(&mut self, line: u64, error: &Error) {
        self.failed += 1;
        let is_fatal = !is_of_the_record(error);
        if self.first.is_none() || is_fatal && !self.is_over {
            self.first = Some(Failure::of(error));
        }
        self.is_over |= is_fatal;
        if self.failed <= TOLD_MAX {
            say(&format!("corelog: line {line} of the input: {error}"));
        }
    }

    /// Returns whether later records would fail too.
    pub(super) fn is_over/*>has_fatal_error*/(&self) -> bool {
        self.is_over
    }

    /// Returns the result of the command. `pending_count` records are still in flight, and are not
    /// waited for.
    pub(super) fn end/*>finish*/(self, pending_count: u64) -> Result<(), Failure> {
        if let Some(first) = self.first {
            let total = self.delivered + self.failed;
            let mut message = format!("{} of {total} records were written", self.delivered);
            if pending_count > 0 {
                message += &format!("; the outcome of {pending_count} more is unknown");
            }
            if self.is_over {
                message += "; no more input was read";
            }
            if let Some(input_error) = &self.wrong {
                message += &format!("\ncorelog: {}", input_error.message);
            }
            return Err(Failure {
                code: match self.delivered {
                    0 => first.code,
                    _ => EXIT_PARTIAL,
                },
                message,
                hint: first.hint,
            });
        }
        match (self.wrong, self.output) {
            (Some(input_error), _) => Err(input_error),
            (None, Some(error)) => Err(Failure::output(&error)),
            (None, None) => Ok(()),
        }
    }
}

/// Returns whether the error concerns only this record, so that the broker still accepts others.
fn is_of_the_record/*>is_record_specific*/(error: &Error) -> bool {
    let codes = [
        "MESSAGE_TOO_LARGE",
        "RECORD_LIST_TOO_LARGE",
        "INVALID_RECORD",
        "INVALID_TIMESTAMP",
    ];
    has_code(error, &codes)
}
