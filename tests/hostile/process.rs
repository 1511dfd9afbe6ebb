//! What the kernel says of the broker's process.

use std::fs;
use std::time::Duration;

/// In bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Memory {
    pub resident: u64,
    /// The most that was resident since the start, or since [`Process::forget_peak`].
    pub peak: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Process(pub u32);

impl Process {
    /// # Errors
    /// If the process is gone.
    pub fn memory(self) -> Result<Memory, String> {
        let path = format!("/proc/{}/status", self.0);
        let text = fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?;
        let field = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name))?;
            let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
            Some(kib << 10)
        };
        let both = field("VmRSS:").zip(field("VmHWM:"));
        let (resident, peak) = both.ok_or_else(|| format!("{path} tells no memory"))?;
        Ok(Memory { resident, peak })
    }

    /// Lets the peak begin at what is resident now.
    ///
    /// # Errors
    /// If the process is gone, or is not ours.
    pub fn forget_peak(self) -> Result<(), String> {
        let path = format!("/proc/{}/clear_refs", self.0);
        fs::write(&path, "5").map_err(|e| format!("{path}: {e}"))
    }

    /// How long its threads have run, and how long they were ready to run while others had the CPUs.
    ///
    /// # Errors
    /// If the process is gone.
    pub(crate) fn turns(self) -> Result<(Duration, Duration), String> {
        let path = format!("/proc/{}/task", self.0);
        let threads = fs::read_dir(&path).map_err(|e| format!("{path}: {e}"))?;
        let mut ran = 0;
        let mut waited = 0;
        for thread in threads.flatten() {
            // A thread that ends meanwhile is left out.
            let line = fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
            let mut times = line.split(' ').map_while(|time| time.parse::<u64>().ok());
            ran += times.next().unwrap_or(0);
            waited += times.next().unwrap_or(0);
        }
        Ok((Duration::from_nanos(ran), Duration::from_nanos(waited)))
    }

    /// Descriptors that are open.
    ///
    /// # Errors
    /// If the process is gone.
    pub fn descriptors(self) -> Result<u64, String> {
        let path = format!("/proc/{}/fd", self.0);
        let entries = fs::read_dir(&path).map_err(|e| format!("{path}: {e}"))?;
        Ok(entries.count() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_memory_and_descriptors() {
        let own = Process(std::process::id());
        let memory = own.memory().unwrap();
        assert!(memory.resident > 0 && memory.peak >= memory.resident);
        let before = own.descriptors().unwrap();
        let file = fs::File::open("/proc/self/status").unwrap();
        assert!(own.descriptors().unwrap() >= before);
        drop(file);
        assert!(own.turns().unwrap().0 > Duration::ZERO);
        assert!(Process(u32::MAX).memory().is_err());
        assert!(Process(u32::MAX).turns().is_err());
    }
}
