//! Implements `latency = "low"`, which keeps the CPUs out of deep sleep states while the process
//! runs.
//!
//! A parked core wakes up within the latency that is requested through `/dev/cpu_dma_latency`. The
//! request is tied to an open file descriptor. The kernel drops it when the process ends in any
//! way, so there is nothing to undo.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

use corelog_config::LatencyChoice;
use corelog_node_error::Error;

use super::sandbox::LaunchMode;

const LATENCY_DEVICE: &str = "/dev/cpu_dma_latency";
/// The wake-up latency that is requested from the kernel. It still allows the shallowest sleep
/// state. With 0, every idle CPU of the host would poll.
const WAKE_UP_MICROS_MAX: i32 = 2;

/// Keeps the CPUs out of deep sleep states until it is dropped.
#[derive(Debug)]
pub struct CpuLatencyGuard {
    /// The open device that keeps the request active. `None` for normal latency.
    _device: Option<File>,
}

impl CpuLatencyGuard {
    /// Requests a low wake-up latency from the kernel if `choice` is `Low`, and does nothing
    /// otherwise.
    ///
    /// # Errors
    /// If the device is missing or not writable. The message explains how to fix that.
    pub fn acquire(choice: LatencyChoice) -> Result<Self, Error> {
        match choice {
            LatencyChoice::Normal => Ok(Self { _device: None }),
            LatencyChoice::Low => Self::acquire_from(Path::new(LATENCY_DEVICE)),
        }
    }

    /// Checks that [`CpuLatencyGuard::acquire`] could open its device. It requests no latency.
    ///
    /// # Errors
    /// As for that function.
    pub fn check(choice: LatencyChoice) -> Result<(), Error> {
        if choice == LatencyChoice::Normal {
            return Ok(());
        }

        let device = Path::new(LATENCY_DEVICE);
        match OpenOptions::new().write(true).open(device) {
            Ok(_) => Ok(()),
            Err(error) => Err(describe_device_error(device, &error, LaunchMode::detect()).into()),
        }
    }

    /// Requests a low wake-up latency through `device`.
    fn acquire_from(device: &Path) -> Result<Self, Error> {
        let file = write_latency_request(device)
            .map_err(|error| describe_device_error(device, &error, LaunchMode::detect()))?;
        tracing::info!("CPUs are kept out of deep sleep states until this process exits");
        Ok(Self { _device: Some(file) })
    }
}

/// Opens the device and writes [`WAKE_UP_MICROS_MAX`] as the kernel's `s32`. The request lasts
/// until the file is closed.
fn write_latency_request(device: &Path) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).open(device)?;
    file.write_all(&WAKE_UP_MICROS_MAX.to_ne_bytes())?;
    Ok(file)
}

/// Builds the error message for a failed latency request, with a remedy that fits the cause.
fn describe_device_error(device: &Path, error: &io::Error, launch_mode: LaunchMode) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::NotFound if launch_mode == LaunchMode::AsService => {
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
        "latency = \"low\" needs {}, and {remedy} ({error}). Or leave latency at normal: \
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

        let guard = CpuLatencyGuard::acquire_from(&device).unwrap();
        assert_eq!(std::fs::read(&device).unwrap(), 2i32.to_ne_bytes());
        let metadata = guard._device.as_ref().unwrap().metadata().unwrap();
        assert_eq!(metadata.len(), 4, "it is open");

        assert!(CpuLatencyGuard::acquire(LatencyChoice::Normal).unwrap()._device.is_none());
    }

    #[test]
    fn the_error_explains_what_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let refused =
            CpuLatencyGuard::acquire_from(&dir.path().join("none")).unwrap_err().to_string();
        assert!(refused.contains("--device"), "{refused}");

        let refused = CpuLatencyGuard::acquire_from(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("latency at normal"), "{refused}");
        assert!(refused.contains("corelog tune apply"), "{refused}");

        let message_for = |kind: io::ErrorKind| {
            describe_device_error(Path::new(LATENCY_DEVICE), &kind.into(), LaunchMode::AsService)
        };
        let hidden = message_for(io::ErrorKind::NotFound);
        assert!(hidden.contains("PrivateDevices=no") && !hidden.contains("kernel"), "{hidden}");
        let denied = message_for(io::ErrorKind::PermissionDenied);
        assert!(denied.contains("60-corelog.rules"), "{denied}");
    }
}
