//! The CPUs: which ones the broker takes, their governor and their idle states.

use std::collections::BTreeSet;

use super::limits::affinity;
use super::machine::Machine;
use crate::cpus;
use crate::finding::{Finding, Verdict};
use crate::host::{Device, Host};
use crate::value::{Change, Form};

const CPU: &str = "/sys/devices/system/cpu/cpu";

pub(super) fn cores(machine: &Machine, row: Finding) -> Finding {
    let now = cpus::list(&machine.layout.configured);
    let usable = machine.topology.cpus(|_| true);
    let isolated = &machine.layout.configured - &usable;
    match &machine.layout.proposed {
        _ if machine.topology.cores.is_empty() => row,
        None if isolated.is_subset(&affinity(machine.host)) => row.good(now),
        None => {
            let all = cpus::list(&(&usable | &isolated));
            let verdict = Verdict::Manual(format!(
                "the broker refuses to start, because isolcpus keeps it off {}: set CPUAffinity={all} with \
                 `systemctl edit corelog`, or start it with `taskset -c {all}`",
                cpus::named(&isolated)
            ));
            Finding {
                verdict,
                ..row.manual(now, &format!("CPUAffinity={all}"))
            }
        }
        // `--cores` takes a single number for a count.
        Some(one) if one.len() == 1 => row.manual(now, &format!("{0}-{0}", cpus::list(one))),
        Some(several) => row.manual(now, &cpus::list(several)),
    }
}

pub(super) fn numa(machine: &Machine, row: Finding, device: &Device) -> Finding {
    match device.node {
        _ if !machine.topology.has_several_nodes() => row.good("the only one"),
        Some(node) => row.note(node.to_string()),
        None => row,
    }
}

pub(super) fn governor(machine: &Machine, row: Finding) -> Finding {
    let files = |name: &'static str| {
        let online = machine.topology.online.iter();
        online.map(move |cpu| format!("{CPU}{cpu}/cpufreq/{name}"))
    };
    let want = &row.setting.want;
    let mut offers = files("scaling_available_governors").filter_map(|f| machine.host.line(&f));
    let is_offered = offers.all(|offer| offer.split(' ').any(|one| one == want));
    let row = machine.compare(row, files("scaling_governor"));
    match row.now.clone() {
        Some(now) if row.verdict.deviates() && !is_offered => row.manual(now, want),
        _ => row,
    }
}

pub(super) fn idle_states(machine: &Machine, row: Finding) -> Finding {
    let host = machine.host;
    let wake_up_us_max: u64 = row.setting.want.parse().expect("tests read the table");
    let mut is_shown = false;
    let mut names = BTreeSet::new();
    let mut changes = Vec::new();
    for cpu in &machine.topology.online {
        let states = sleep_states(host, *cpu);
        is_shown |= !states.is_empty();
        // Without the first one, an idle CPU would poll.
        for (folder, name) in states.into_iter().skip(1) {
            let wake_up_us = host.line(&format!("{folder}/latency"));
            let is_deep = wake_up_us.and_then(|us| us.parse().ok()) > Some(wake_up_us_max);
            let path = format!("{folder}/disable");
            let form = Form::Disabled;
            if let Some(from) = form.read(host, &path).filter(|from| is_deep && from == "0") {
                let to = "1".to_owned();
                changes.push(Change {
                    path,
                    form,
                    from,
                    to,
                });
                names.insert(name);
            }
        }
    }
    match Vec::from_iter(names).join(", ") {
        _ if !is_shown => row,
        names if names.is_empty() => row.good("disabled"),
        names => row.change(names, "disabled".to_owned(), changes),
    }
}

/// The folder and the name of each state in which the CPU doesn't poll, the shallowest first.
fn sleep_states(host: &Host, cpu: usize) -> Vec<(String, String)> {
    let folder = format!("{CPU}{cpu}/cpuidle");
    let states = host.numbered(&folder, "state").into_iter().map(|state| {
        let folder = format!("{folder}/state{state}");
        let name = host.line(&format!("{folder}/name"));
        (folder, name.unwrap_or_else(|| format!("state{state}")))
    });
    states.filter(|(_, name)| name != "POLL").collect()
}
