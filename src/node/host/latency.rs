//! `latency = "low"`: keeps the CPUs out of deep sleep states for as long as the process lives.
//!
//! A parked core is woken within the kernel's latency request for DMA. The request belongs to an open
//! descriptor: the kernel forgets it when the process ends, however it ends, so there is nothing to undo.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

use super::sandbox::Started;
use crate::config::settings::LatencyChoice;
use crate::error::Error;

const DEVICE: &str = "/dev/cpu_dma_latency";
/// Idle CPUs may sleep as long as they wake up in this many microseconds, which leaves them the first sleep
/// state. With 0, every idle CPU of the host polls.
const WAKE_UP_MAX: i32 = 2;

/// Holds the request until it is dropped.
#[derive(Debug)]
pub(crate) struct LatencyHold {
    /// None where nothing was asked for.
    _device: Option<File>,
}

impl LatencyHold {
    /// # Errors
    /// The device is not there or not allowed, and how to allow it.
    pub(crate) fn take(choice: LatencyChoice) -> Result<Self, Error> {
        match choice {
            LatencyChoice::Normal => Ok(Self { _device: None }),
            LatencyChoice::Low => Self::on(Path::new(DEVICE)),
        }
    }

    fn on(device: &Path) -> Result<Self, Error> {
        let held =
            request(device).map_err(|error| explain(device, &error, Started::of_process()))?;
        tracing::info!("wake-ups of CPUs are held low until the end of this process");
        Ok(Self {
            _device: Some(held),
        })
    }
}

/// Writes [`WAKE_UP_MAX`] as the kernel's `s32`.
fn request(device: &Path) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).open(device)?;
    file.write_all(&WAKE_UP_MAX.to_ne_bytes())?;
    Ok(file)
}

fn explain(device: &Path, error: &io::Error, started: Started) -> String {
    let how = match error.kind() {
        io::ErrorKind::NotFound if started == Started::AsService => {
            "corelog's systemd unit hides it: with `systemctl edit corelog`, set PrivateDevices=no, \
             DevicePolicy=closed and DeviceAllow=/dev/cpu_dma_latency rw"
        }
        io::ErrorKind::NotFound => {
            "this kernel or container does not have it: in Docker, add --device"
        }
        io::ErrorKind::PermissionDenied => {
            "this user may not write to it: run as root, or give it to the group of the service \
             with tuning/60-corelog.rules (and DeviceAllow= in its unit)"
        }
        _ => "the kernel refused it",
    };
    format!(
        "latency = \"low\" needs {}, and {how} ({error}). Or leave latency at normal: \
         `corelog tune apply idle_states` on the host has the same effect",
        device.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_is_four_bytes_and_is_held() {
        let dir = tempfile::tempdir().unwrap();
        let device = dir.path().join("device");
        std::fs::write(&device, "").unwrap();
        let hold = LatencyHold::on(&device).unwrap();
        assert_eq!(std::fs::read(&device).unwrap(), 2i32.to_ne_bytes());
        let held = hold._device.as_ref().unwrap().metadata().unwrap();
        assert_eq!(held.len(), 4, "it is open");
        assert!(
            LatencyHold::take(LatencyChoice::Normal)
                .unwrap()
                ._device
                .is_none()
        );
    }

    #[test]
    fn what_is_missing_is_told() {
        let dir = tempfile::tempdir().unwrap();
        let refused = LatencyHold::on(&dir.path().join("none"))
            .unwrap_err()
            .to_string();
        assert!(refused.contains("--device"), "{refused}");
        let refused = LatencyHold::on(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("latency at normal"), "{refused}");
        assert!(refused.contains("corelog tune apply"), "{refused}");
        let told =
            |kind: io::ErrorKind| explain(Path::new(DEVICE), &kind.into(), Started::AsService);
        let hidden = told(io::ErrorKind::NotFound);
        assert!(
            hidden.contains("PrivateDevices=no") && !hidden.contains("kernel"),
            "{hidden}"
        );
        let denied = told(io::ErrorKind::PermissionDenied);
        assert!(denied.contains("60-corelog.rules"), "{denied}");
    }
}
