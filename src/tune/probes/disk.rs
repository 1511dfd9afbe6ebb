//! Checks the disks and the file system of the data directory.

use super::machine::Machine;
use crate::finding::Finding;
use crate::host::{Device, Disks, Host, Mount};

/// Substrings of the vendor or model that identify a SCSI or ATA disk as provided by a hypervisor.
const VIRTUAL_MAKES/*>VIRTUAL_DISK_MARKERS*/: [&str; 6] = ["Virtual", "Msft", "VMware", "QEMU", "VBOX", "Google"];

/// Checks a file in the disk's sysfs directory `queue`. A rotating disk benefits from sorted and
/// merged requests, so it only gets a note.
pub(super) fn queue/*>check_queue_setting*/(machine: &Machine, finding: Finding, disk: &Device) -> Finding {
    let path = format!("{}/queue/{}", disk.folder, finding.setting.path);
    let setting = finding.setting;
    let finding = machine.compare(finding, [path]);
    let physical = Disks::starting_at(machine.host, Some(disk.folder.clone())).physical;
    match finding.now.clone() {
        Some(current) if physical.iter().any(|device| rotates(machine, device) == Some(true)) => {
            Finding::about(setting, &disk.name).note(current)
        }
        _ => finding,
    }
}

/// Checks that the disk is flash, and not a rotating disk.
pub(super) fn kind/*>check_disk_kind*/(machine: &Machine, finding: Finding, disk: &Device) -> Finding {
    match rotates(machine, disk) {
        Some(true) => finding.good_or_manual("rotating"),
        Some(false) => finding.good_or_manual("flash"),
        None => finding,
    }
}

/// Checks that a block device passes flushes on if it, or any device beneath it, has a volatile
/// cache. The kernel drops a flush at the first layer that is marked "write through".
///
/// `apply` never changes this setting, because `undo` would then mark a volatile cache as
/// write-through.
pub(super) fn write_cache/*>check_write_cache*/(host: &Host, finding: Finding, disk: &Device) -> Finding {
    let Some(current) = host.line(&format!("{}/queue/write_cache", disk.folder)) else {
        return finding;
    };
    let stack = Disks::starting_at(host, Some(disk.folder.clone()));
    if stack.all().any(|layer| is_volatile(host, layer)) {
        finding.good_or_manual(&current)
    } else {
        finding.good(current)
    }
}

/// Returns whether any sysfs file indicates that the disk has a volatile write cache.
///
/// `queue/write_cache` is not enough, because root can overwrite it. The disk's own mode appears in
/// `cache_type` (SCSI, virtio), and in `fua`, which drivers set only together with a volatile
/// cache.
fn is_volatile/*>has_volatile_cache*/(host: &Host, disk: &Device) -> bool {
    let read = |file: &str| host.line(&format!("{}/{file}", disk.folder));
    let scsi = host.names(&format!("{}/device/scsi_disk", disk.folder));
    let scsi = scsi
        .iter()
        .map(|id| format!("device/scsi_disk/{id}/cache_type"));
    let mut cache_modes = scsi
        .chain(["cache_type", "queue/write_cache"].map(String::from))
        .filter_map(|f| read(&f));
    read("queue/fua").as_deref() == Some("1") || cache_modes.any(|cache| cache.starts_with("write back"))
}

/// Checks that the data directory is on a recommended type of file system.
pub(super) fn file_system/*>check_file_system*/(machine: &Machine, finding: Finding) -> Finding {
    match &machine.mount {
        Some(mount) => finding.good_or_manual(&mount.file_system),
        None => finding,
    }
}

/// Checks that the data directory's mount doesn't update access times on every read.
pub(super) fn access_times/*>check_access_times*/(machine: &Machine, finding: Finding) -> Finding {
    let Some(mount) = &machine.mount else {
        return finding;
    };
    let setting = finding.setting;
    match setting.good_values().find(|good| mount.has_option(good)) {
        Some(option) => finding.good(option),
        None => finding.manual("strictatime", &setting.want),
    }
}

/// Checks that no mount option disables write barriers.
pub(super) fn barriers/*>check_barriers*/(mount: Option<&Mount>, finding: Finding) -> Finding {
    match mount {
        Some(mount) if mount.has_option("nobarrier") || mount.has_option("barrier=0") => {
            finding.good_or_manual("off")
        }
        Some(_) => finding.good_or_manual("on"),
        None => finding,
    }
}

/// Checks that free blocks are trimmed, by the mount option `discard` or by systemd's timer.
pub(super) fn trim/*>check_trim*/(machine: &Machine, finding: Finding) -> Finding {
    let host = machine.host;
    let timer = &finding.setting.want;
    let supports_discard = |disk: &Device| {
        let bytes = host.line(&format!("{}/queue/discard_max_bytes", disk.folder));
        bytes.is_some_and(|bytes| bytes != "0")
    };
    match &machine.mount {
        None => finding,
        Some(mount) if mount.has_option("discard") => finding.good("discard"),
        Some(_) if host.is_enabled(timer) => finding.good(timer),
        // Without systemd, a cron job may trim, so the verdict is unknown.
        Some(_) if machine.disks.physical.is_empty() || !host.has("/run/systemd/system") => finding,
        Some(_) if machine.disks.all().all(supports_discard) => finding.manual("never", timer),
        Some(_) => finding.note("not supported"),
    }
}

/// Returns whether the disk rotates, or `None` if that is unknown. A virtual disk that claims to
/// rotate is unknown, because it may be backed by flash.
fn rotates/*>is_rotational*/(machine: &Machine, disk: &Device) -> Option<bool> {
    let read = |file: &str| machine.host.line(&format!("{}/{file}", disk.folder));
    let rotates = read("queue/rotational")? == "1";
    let virtual_buses = ["/virtio", "/vbd-", "/VMBUS", "/virtual/"];
    let vendor_and_model: String = ["device/vendor", "device/model"]
        .into_iter()
        .filter_map(read)
        .collect();
    let is_virtual = virtual_buses.iter().any(|bus| disk.folder.contains(bus))
        || VIRTUAL_MAKES.iter().any(|name| vendor_and_model.contains(name));
    (!rotates || !is_virtual).then_some(rotates)
}
