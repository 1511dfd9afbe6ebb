//! Tests of `--during`, and of the driver that uses the client library.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use corelog_base::Monotonic;

use crate::run_test::{measure, near, one_of_three, settings};
use crate::sink::{AnswerAt, Sink};
use crate::{Acks, Driver, During, Error, Kind, Mode, Outcome, Rate, Settings, Stop, run};

/// The broker sends no responses from 1 s to 1.5 s after the first request. This stall begins 0.5 s
/// into the measurement window.
#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn a_pause_is_told_of_the_event_before_it/*>a_pause_is_attributed_to_the_event_before_it*/() {
    one_of_three(&[Driver::Kafka, Driver::Client, Driver::Native], |driver| {
        let first_arrival = OnceLock::new();
        let respond_at: AnswerAt = Arc::new(move |arrival: Monotonic| {
            let from = *first_arrival.get_or_init(|| arrival) + Duration::from_secs(1);
            let until = from + Duration::from_millis(500);
            if (from..until).contains(&arrival) {
                until
            } else {
                arrival
            }
        });
        let (outcome, dir) = measure(Some(respond_at), Rate::PerSecond(1000.0), |settings| {
            settings.target.driver = driver;
            settings.load.acks = Acks::Leader;
            let output_path = settings.out.join("output");
            settings.during = Some(During {
                command: format!("echo $CORELOG_BOOTSTRAP >> {}", output_path.display()),
                at: Duration::from_millis(400),
                every: Some(Duration::from_millis(800)),
            });
        });
        let output = std::fs::read_to_string(dir.path().join("output")).unwrap();
        let address = outcome.settings.target.bootstrap[0].as_str();
        assert_eq!(output.lines().collect::<Vec<_>>(), [address; 2]);
        let [during, after] = outcome.events[..] else {
            panic!("{:?}", outcome.events);
        };
        near(Some(during.pause_ms * 1e3), 500.0)?;
        near(Some(after.pause_ms * 1e3), 0.0)?;
        near(outcome.longest_pause_ms.map(|ms| ms * 1e3), 500.0)?;
        let pauses = outcome.event_pause_ms.unwrap();
        assert_eq!((pauses.count, pauses.max), (2, during.pause_ms));
        Ok(())
    });
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn a_command_that_fails_or_takes_too_long_spoils_the_run() {
    let reasons = |command: &str| {
        let (outcome, _dir) = measure(None, Rate::PerSecond(100.0), |settings| {
            settings.duration = Duration::from_millis(500);
            settings.during = Some(During {
                command: command.to_owned(),
                at: Duration::from_millis(100),
                every: None,
            });
        });
        assert_eq!(outcome.events.len(), 1);
        outcome.reasons.join("; ")
    };
    assert!(reasons("exit 7").contains("the command failed: exit status: 7"));
    assert!(reasons("sleep 1").contains("the command was not done"));
}

#[test]
fn the_client_driver_writes_every_request() {
    let (outcome, _dir) = measure(None, Rate::PerSecond(1000.0), by_client);
    assert_eq!(outcome.publish_latency_us.unwrap().samples, 400);
    assert_eq!(errors(&outcome), 0, "{:?}", outcome.counted);
    let refused = |change: fn(&mut Settings)| -> Error {
        let sink = Sink::start(None).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let mut settings = settings(&sink, &dir, Rate::PerSecond(10.0));
        by_client(&mut settings);
        change(&mut settings);
        run(&settings, &[], &Stop::default(), &mut |_| {}).unwrap_err()
    };
    assert_eq!(refused(|s| s.mode = Mode::Both).kind, Kind::Usage);
    assert_eq!(refused(|s| s.load.rate = Rate::Max).kind, Kind::Usage);
}

fn by_client/*>use_client_driver*/(settings: &mut Settings) {
    settings.target.driver = Driver::Client;
    settings.load.acks = Acks::Leader;
    settings.load.batch = 5;
}

fn errors/*>failed_request_count*/(outcome: &Outcome) -> u64 {
    let counted = &outcome.counted;
    let refused: u64 = counted.requests_refused.values().sum();
    refused + counted.requests_unanswered + counted.requests_unsent
}
