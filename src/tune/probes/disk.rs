//! The data directory's disks and file system.

use super::machine::Machine;
use crate::finding::Finding;
use crate::host::{Device, Disks, Host, Mount};

/// Parts of the vendor or the model of a SCSI or ATA disk that a hypervisor provides.
const VIRTUAL_MAKES: [&str; 6] = ["Virtual", "Msft", "VMware", "QEMU", "VBOX", "Google"];

/// A disk that rotates gains by sorted and merged requests, so its queue stays as it is.
pub(super) fn queue(machine: &Machine, row: Finding, disk: &Device) -> Finding {
    let path = format!("{}/queue/{}", disk.folder, row.setting.path);
    let setting = row.setting;
    let row = machine.compare(row, [path]);
    let below = Disks::starting_at(machine.host, Some(disk.folder.clone())).physical;
    match row.now.clone() {
        Some(now) if below.iter().any(|one| rotates(machine, one) == Some(true)) => {
            Finding::about(setting, &disk.name).note(now)
        }
        _ => row,
    }
}

pub(super) fn kind(machine: &Machine, row: Finding, disk: &Device) -> Finding {
    match rotates(machine, disk) {
        Some(true) => row.good_or_manual("rotating"),
        Some(false) => row.good_or_manual("flash"),
        None => row,
    }
}

/// The kernel drops a flush at the first layer that says "write through". So each layer is judged by all below it.
///
/// This is never a change for `apply`: its `undo` would declare a volatile cache write-through.
pub(super) fn write_cache(host: &Host, row: Finding, disk: &Device) -> Finding {
    let Some(now) = host.line(&format!("{}/queue/write_cache", disk.folder)) else {
        return row;
    };
    let stack = Disks::starting_at(host, Some(disk.folder.clone()));
    if stack.all().any(|layer| is_volatile(host, layer)) {
        row.good_or_manual(&now)
    } else {
        row.good(now)
    }
}

/// `queue/write_cache` is only the kernel's belief, and root can change it. The disk's own answer shows in
/// `cache_type` (SCSI, virtio), and in `fua`, which drivers set only together with a volatile cache.
fn is_volatile(host: &Host, disk: &Device) -> bool {
    let read = |file: &str| host.line(&format!("{}/{file}", disk.folder));
    let scsi = host.names(&format!("{}/device/scsi_disk", disk.folder));
    let scsi = scsi
        .iter()
        .map(|id| format!("device/scsi_disk/{id}/cache_type"));
    let mut told = scsi
        .chain(["cache_type", "queue/write_cache"].map(String::from))
        .filter_map(|f| read(&f));
    read("queue/fua").as_deref() == Some("1") || told.any(|cache| cache.starts_with("write back"))
}

pub(super) fn file_system(machine: &Machine, row: Finding) -> Finding {
    match &machine.mount {
        Some(mount) => row.good_or_manual(&mount.file_system),
        None => row,
    }
}

pub(super) fn access_times(machine: &Machine, row: Finding) -> Finding {
    let Some(mount) = &machine.mount else {
        return row;
    };
    let setting = row.setting;
    match setting.good_values().find(|good| mount.has_option(good)) {
        Some(option) => row.good(option),
        None => row.manual("strictatime", &setting.want),
    }
}

pub(super) fn barriers(mount: Option<&Mount>, row: Finding) -> Finding {
    match mount {
        Some(mount) if mount.has_option("nobarrier") || mount.has_option("barrier=0") => {
            row.good_or_manual("off")
        }
        Some(_) => row.good_or_manual("on"),
        None => row,
    }
}

pub(super) fn trim(machine: &Machine, row: Finding) -> Finding {
    let host = machine.host;
    let timer = &row.setting.want;
    let discards = |disk: &Device| {
        let bytes = host.line(&format!("{}/queue/discard_max_bytes", disk.folder));
        bytes.is_some_and(|bytes| bytes != "0")
    };
    match &machine.mount {
        None => row,
        Some(mount) if mount.has_option("discard") => row.good("discard"),
        Some(_) if host.is_enabled(timer) => row.good(timer),
        // Without systemd, cron may do it.
        Some(_) if machine.disks.physical.is_empty() || !host.has("/run/systemd/system") => row,
        Some(_) if machine.disks.all().all(discards) => row.manual("never", timer),
        Some(_) => row.note("not supported"),
    }
}

/// None for a virtual disk that says so: it may say that of flash too.
fn rotates(machine: &Machine, disk: &Device) -> Option<bool> {
    let read = |file: &str| machine.host.line(&format!("{}/{file}", disk.folder));
    let rotates = read("queue/rotational")? == "1";
    let buses = ["/virtio", "/vbd-", "/VMBUS", "/virtual/"];
    let make: String = ["device/vendor", "device/model"]
        .into_iter()
        .filter_map(read)
        .collect();
    let is_virtual = buses.iter().any(|bus| disk.folder.contains(bus))
        || VIRTUAL_MAKES.iter().any(|name| make.contains(name));
    (!rotates || !is_virtual).then_some(rotates)
}
