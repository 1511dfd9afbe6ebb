//! Tests of `apply` and `undo`. The injected faults are a kill before any write, a kernel that
//! refuses or ignores a write, a reboot, and a value that somebody else changes.

use std::cell::Cell;
use std::env::temp_dir;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::{fs, io};

use super::made_up::{NVME0, Tree};
use crate::{Broker, Cores, Host, Kind, Outcome, Selection, Verdict, apply, survey, undo};

const SWAPPINESS: &str = "/proc/sys/vm/swappiness";
const FORMER/*>UNDO_STATE_FILE*/: &str = "/var/lib/corelog-tune/former.json";

fn host(tree: &Tree) -> Host {
    Host::at(tree.root()).unwrap()
}

/// Returns a host that calls `intercept` before each write. If that returns a result, the file is
/// not written.
fn host_with/*>intercepted_host*/(tree: &Tree, intercept: impl Fn(&Path) -> Option<io::Result<()>> + 'static) -> Host {
    let writer =
        move |path: &Path, value: &str| intercept(path).unwrap_or_else(|| fs::write(path, value));
    host(tree).with_writer(Box::new(writer))
}

/// Runs `work`, and kills it if it attempts more than `writes` writes. Returns whether it was
/// killed.
fn is_killed(tree: &Tree, writes: usize, work: impl Fn(&Host) -> Vec<String>) -> bool {
    let writes_left = Cell::new(writes);
    let host = host_with(tree, move |_| match writes_left.get() {
        0 => resume_unwind(Box::new("killed")),
        count => {
            writes_left.set(count - 1);
            None
        }
    });
    catch_unwind(AssertUnwindSafe(|| work(&host))).is_err()
}

fn broker(cores: Cores) -> Broker {
    let data = "/srv/corelog".into();
    Broker { data, cores }
}

fn lines/*>format_outcomes*/(outcomes: &[Outcome]) -> Vec<String> {
    let line = |o: &Outcome| {
        format!(
            "{} | {} | {} | {}",
            o.effect.word(),
            o.name,
            o.before,
            o.after
        )
    };
    outcomes.iter().map(line).collect()
}

fn applied/*>apply_all*/(host: &Host) -> Vec<String> {
    lines(
        &apply(host, &broker(Cores::All), &Selection::default())
            .unwrap()
            .outcomes,
    )
}

fn undone/*>undo_all*/(host: &Host) -> Vec<String> {
    lines(&undo(host, &Selection::default()).unwrap().outcomes)
}

#[track_caller]
fn has/*>assert_has_line*/(lines: &[String], expected: &str) {
    assert!(lines.iter().any(|line| line == expected), "{lines:#?}");
}

#[test]
fn apply_leaves_only_what_is_done_by_hand_and_undo_takes_all_back() {
    for tree in [Tree::server(&temp_dir()), Tree::cloud(&temp_dir())] {
        let before = tree.values();
        let host = host(&tree);
        let report = apply(&host, &broker(Cores::All), &Selection::default()).unwrap();
        assert!(
            report.outcomes
                .iter()
                .all(|outcome| outcome.effect.word() == "changed")
        );
        assert!(report.by_hand.iter().any(|finding| finding.name == "--cores"));
        assert_eq!(tree.get(SWAPPINESS), "1");
        let findings = survey(&host, &broker(Cores::All), &Selection::default()).findings;
        assert!(
            !findings
                .iter()
                .any(|finding| matches!(finding.verdict, Verdict::Change(_)))
        );
        assert_eq!(applied(&host), [""; 0]);
        assert_eq!(undone(&host).len(), report.outcomes.len());
        assert_eq!(tree.values(), before);
        assert_eq!(undone(&host), [""; 0]);
    }
}

#[test]
fn the_kernel_gets_its_own_spellings() {
    let tree = Tree::server(&temp_dir());
    has(
        &applied(&host(&tree)),
        "changed | deep idle states | enabled | disabled",
    );
    let cpu = |irq| tree.get(&format!("/proc/irq/{irq}/smp_affinity_list"));
    assert_eq!(
        [200, 201, 202, 203, 204].map(cpu),
        ["16", "17", "48", "49", "16"]
    );
    // These stay unchanged: a bridge, the system's disk, a card that is down, and a managed
    // interrupt.
    assert_eq!(
        [30, 40, 210, 101].map(cpu),
        ["0-63", "0-63", "0-63", "18,50"]
    );
    assert_eq!(
        tree.get("/sys/class/net/eth0/queues/rx-0/rps_cpus"),
        "00030000,00030000"
    );
    let state = |n| {
        tree.get(&format!(
            "/sys/devices/system/cpu/cpu63/cpuidle/state{n}/disable"
        ))
    };
    assert_eq!([0, 1, 2].map(state), ["0", "0", "1"]);
    assert_eq!(
        tree.get("/sys/block/sda/queue/scheduler"),
        "[mq-deadline] none"
    );
}

#[test]
fn undo_is_right_after_a_kill_at_any_write() {
    let tree = Tree::cloud(&temp_dir());
    let before = tree.values();
    let mut writes = 0;
    while is_killed(&tree, writes, applied) {
        undone(&host(&tree));
        assert_eq!(tree.values(), before, "apply killed after {writes}");
        assert!(is_killed(&tree, writes, applied));
        applied(&host(&tree));
        assert!(is_killed(&tree, writes, undone));
        undone(&host(&tree));
        assert_eq!(tree.values(), before, "both killed after {writes}");
        writes += 1;
    }
    assert_eq!(writes, 11);
}

#[test]
fn a_second_apply_keeps_the_first_former_values() {
    let tree = Tree::cloud(&temp_dir());
    let before = tree.values();
    let again = |host: &Host| {
        let broker = broker(Cores::Count(3));
        lines(
            &apply(host, &broker, &Selection::default())
                .unwrap()
                .outcomes,
        )
    };
    for writes in [0, 1, 3, usize::MAX] {
        applied(&host(&tree));
        assert_eq!(is_killed(&tree, writes, again), writes < usize::MAX);
        undone(&host(&tree));
        assert_eq!(tree.values(), before, "{writes}");
    }
}

#[test]
fn values_of_an_earlier_boot_are_never_written() {
    let tree = Tree::cloud(&temp_dir());
    for is_applied_at_boot in [false, true] {
        tree.put(SWAPPINESS, "60");
        applied(&host(&tree));
        // The new boot has another default, and by chance the values that were applied.
        tree.add("/proc/sys/kernel/random/boot_id", "next");
        tree.put(SWAPPINESS, "30");
        let booted = tree.values();
        if is_applied_at_boot {
            assert_eq!(applied(&host(&tree)), ["changed | vm.swappiness | 30 | 1"]);
        }
        let undone = undo(&host(&tree), &Selection::default()).unwrap();
        assert_eq!(undone.has_rebooted, !is_applied_at_boot);
        assert_eq!(tree.values(), booted);
    }
}

#[test]
fn undo_leaves_what_others_have_changed_and_tries_a_refused_value_again() {
    let tree = Tree::cloud(&temp_dir());
    applied(&host(&tree));
    tree.put(SWAPPINESS, "10");
    fs::remove_dir_all(tree.path("/proc/irq/26")).unwrap();
    let busy = |path: &Path| {
        path.ends_with("scheduler")
            .then(|| Err(io::Error::from_raw_os_error(16)))
    };
    let lines = undone(&host_with(&tree, busy));
    has(&lines, "kept | vm.swappiness | 10 | 10");
    has(&lines, "gone | interrupts of ens3 | - | -");
    has(&lines, "failed | scheduler of vda | none | none");
    assert_eq!(
        undone(&host(&tree)),
        ["changed | scheduler of vda | none | mq-deadline"]
    );
}

#[test]
fn a_refusal_holds_up_nothing_and_a_managed_interrupt_is_remembered() {
    let tree = Tree::cloud(&temp_dir());
    let kernel = host_with(&tree, |path| match path.to_str().unwrap() {
        path if path.contains("/irq/25/") => Some(Err(io::Error::from_raw_os_error(5))),
        path if path.ends_with("/nomerges") => Some(Err(io::Error::from_raw_os_error(5))),
        path if path.ends_with("/current_clocksource") => Some(Ok(())),
        _ => None,
    });
    let report = apply(&kernel, &broker(Cores::All), &Selection::default()).unwrap();
    let failed = [
        "failed | nomerges of vda | 0 | 0",
        "failed | clock source | acpi_pm | acpi_pm",
    ];
    has(
        &lines(&report.outcomes),
        "managed | interrupts of vda | CPUs 0-7 | CPUs 0-7",
    );
    has(&lines(&report.outcomes), "changed | vm.swappiness | 60 | 1");
    let advises_isolcpus = |finding: &crate::Finding| finding.verdict.by_hand().unwrap().contains("managed_irq,1-3 ");
    assert!(report.by_hand.iter().any(advises_isolcpus));
    assert_eq!(applied(&kernel), failed);
    tree.put("/proc/cmdline", "ro isolcpus=managed_irq,1-3 quiet");
    let report = apply(&kernel, &broker(Cores::All), &Selection::default()).unwrap();
    assert!(!report.by_hand.iter().any(advises_isolcpus));
}

#[test]
fn a_selection_bounds_apply_and_undo() {
    let tree = Tree::cloud(&temp_dir());
    let host = host(&tree);
    let swappiness = ["vm.swappiness".to_owned()];
    let others = Selection::default().without(&swappiness).unwrap();
    apply(&host, &broker(Cores::All), &others).unwrap();
    assert_eq!(applied(&host), ["changed | vm.swappiness | 60 | 1"]);
    let report = undo(&host, &Selection::only(&swappiness).unwrap()).unwrap();
    assert_eq!(lines(&report.outcomes), ["changed | vm.swappiness | 1 | 60"]);
    has(&undone(&host), "changed | kernel.io_uring_disabled | 0 | 2");
}

#[test]
fn nothing_is_changed_without_permission_or_a_place_for_the_former_values() {
    let mounts =
        "20 1 0:9 / / rw - overlay overlay rw\n21 20 0:21 / /sys ro,nosuid - sysfs sysfs rw";
    for (path, value, kind, expected_message) in [
        (
            "/proc/self/status",
            "Uid:\t0\t1000\t0\t0",
            Kind::Forbidden,
            "use sudo",
        ),
        (
            "/proc/self/mountinfo",
            mounts,
            Kind::Forbidden,
            "/sys is read-only",
        ),
        (
            "/proc/self/uid_map",
            "0 1000 1",
            Kind::Forbidden,
            "not the host's root",
        ),
        (
            "/var/lib",
            "a file",
            Kind::Storage,
            "keep the former values",
        ),
        (
            "/var/lib/corelog-tune/former.json.new/file",
            "",
            Kind::Storage,
            "save the former",
        ),
        (FORMER, "{\"boot_id\":", Kind::Storage, "is corrupt"),
    ] {
        let tree = Tree::cloud(&temp_dir());
        tree.put(path, value);
        let before = tree.values();
        let host = host(&tree);
        let selection = Selection::default();
        let apply = apply(&host, &broker(Cores::All), &selection).unwrap_err();
        for refused in [apply, undo(&host, &selection).unwrap_err()] {
            assert_eq!(refused.kind, kind);
            assert!(refused.to_string().contains(expected_message), "{refused}");
        }
        assert_eq!(tree.values(), before);
        assert_eq!(tree.path("/var").exists(), kind == Kind::Storage);
    }
}

#[test]
fn no_write_reaches_a_write_cache_or_leaves_the_tree() {
    let tree = Tree::server(&temp_dir());
    let other = Tree::cloud(&temp_dir());
    let cache = format!("{NVME0}/queue/write_cache");
    tree.put("/etc/passwd", "");
    std::os::unix::fs::symlink(other.path(SWAPPINESS), tree.path("/proc/out")).unwrap();
    let before = (tree.values(), other.values());
    for path in [&cache, "/proc/../etc/passwd", "/proc/out", "/proc/new"] {
        assert!(host(&tree).write(path, "write through").is_err(), "{path}");
    }
    assert_eq!((tree.values(), other.values()), before);
}

#[test]
fn undo_brings_back_the_energy_preference_that_went_with_the_governor() {
    let tree = Tree::cloud(&temp_dir());
    let [governor, preference] = ["scaling_governor", "energy_performance_preference"]
        .map(|file| format!("/sys/devices/system/cpu/cpu0/cpufreq/{file}"));
    tree.put(&governor, "powersave");
    tree.put(&preference, "balance_power");
    let before = tree.values();
    let file = tree.path(&preference);
    let governor = tree.path(&governor);
    let amd_pstate = host(&tree).with_writer(Box::new(move |path: &Path, value: &str| {
        fs::write(path, value)?;
        match fs::read_to_string(&governor)?.as_str() {
            "performance" => fs::write(&file, "performance"),
            _ => Ok(()),
        }
    }));
    applied(&amd_pstate);
    has(
        &undone(&amd_pstate),
        "changed | CPU energy preference | performance | balance_power",
    );
    assert_eq!(tree.values(), before);
}
