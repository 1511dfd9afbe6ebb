//! The name by which the nodes of one server recognize that they fail together.

use std::fs;

use corelog_base::crc32c;

const MACHINE_ID_PATH: &str = "/etc/machine-id";
const HOST_NAME_PATH: &str = "/proc/sys/kernel/hostname";

/// Returns this machine's name, or `None` if it has no id, as in most containers.
///
/// Cloned servers often share their id, and small networks reuse host names, so the name has both.
/// The id is confidential, and only its checksum is shown.
pub fn read_machine_name() -> Option<String> {
    let read = |path| {
        Some(fs::read_to_string(path).ok()?.trim().to_owned()).filter(|text| !text.is_empty())
    };
    Some(format!("{}/{:08x}", read(HOST_NAME_PATH)?, crc32c(read(MACHINE_ID_PATH)?.as_bytes())))
}
