//! `/metrics` of a real node, and what `corelog generate` prints. `tests/compat/prometheus` has a
//! cluster and a Prometheus.

use std::collections::BTreeSet;
use std::net::TcpStream;

use super::until::WAIT_MAX;
use super::*;

fn ask(address: &str, request: &str) -> String {
    http::send(TcpStream::connect(address).unwrap(), request, &["Host: localhost"])
}

/// The sum of a metric's series whose labels contain this text. None if there is none.
pub(super) fn value(text: &str, name: &str, labels: &str) -> Option<f64> {
    let start = format!("corelog_{name}{{");
    let series = text.lines().filter_map(|line| line.strip_prefix(&start)?.rsplit_once(' '));
    let values = series.filter(|(found, _)| found.contains(labels));
    values.map(|(_, value)| value.parse().unwrap()).reduce(|sum: f64, value| sum + value)
}

/// Scrapes until the metrics are as wanted.
#[track_caller]
pub(super) fn scrape_until(address: &str, holds: impl Fn(&str) -> bool) -> String {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let text = ask(address, "GET /metrics");
        if holds(&text) {
            return text;
        }

        assert!(Instant::now() < deadline, "{text}");
        poll_pause();
    }
}

#[test]
fn metrics_tell_what_clients_have_done() {
    let address = free_address();
    let broker = Broker::start_with(&["-s", &format!("metrics.listen={address}")]);
    assert_eq!(broker.run(&["topic", "create", "orders", "-p", "1"], "").0, 0);
    assert_eq!(broker.run(&["produce", "orders"], &"record\n".repeat(50)).0, 0);

    let seek = ["group", "seek", "billing", "--to", "20", "--topic", "orders"];
    let (code, _, error) = broker.run(&seek, "");
    assert_eq!(code, 0, "{error}");

    assert_eq!(broker.run(&["consume", "orders", "-e"], "").0, 0);
    assert_eq!(broker.run(&["topic", "create", "orders"], "").0, 1);

    let orders = "topic=\"orders\"";
    let billing = "group=\"billing\"";
    let refused = "api=\"CreateTopics\",error=\"TOPIC_ALREADY_EXISTS\"";
    let text = scrape_until(&address, |text| {
        value(text, "group_lag_seconds", billing) > Some(2.0)
            && value(text, "api_errors_total", refused) == Some(1.0)
            && value(text, "topic_out_bytes_total", orders) > Some(0.0)
    });

    let of = |name, labels| value(&text, name, labels).unwrap_or_else(|| panic!("{name}: {text}"));
    assert_eq!(of("topic_in_records_total", orders), 50.0);
    assert_eq!(of("group_lag_records", billing), 30.0);
    for name in ["topic_out_bytes_total", "topic_written_bytes_total"] {
        assert_eq!(of(name, orders), of("topic_in_bytes_total", orders), "{name}");
    }
    assert!(of("topic_size_bytes", orders) >= of("topic_in_bytes_total", orders));

    let produces = of("api_requests_total", "api=\"Produce\"");
    assert_eq!(of("client_produce_requests_total", "User:ANONYMOUS"), produces);
    for phase in ["queue", "handle", "hop", "flush", "replication", "send", "total"] {
        let labels = format!("api=\"Produce\",phase=\"{phase}\"");
        let count = value(&text, "request_duration_seconds_count", &labels);
        assert_eq!(count, Some(produces), "{phase}");
    }

    assert_eq!(of("controller_quorum_reachable", ""), 1.0);
    assert_eq!(of("leader_partitions", ""), of("partitions", ""));
    assert!(of("disk_size_bytes", "") > of("disk_free_bytes", ""));
    for name in
        ["flush_duration_seconds_sum", "core_busy_seconds_total", "client_busy_seconds_total"]
    {
        assert!(of(name, "") > 0.0, "{name}");
    }
}

#[test]
fn the_address_of_metrics_shows_all_of_the_table_and_nothing_else() {
    let address = free_address();
    let _broker = Broker::start_with(&["-s", &format!("metrics.listen={address}")]);
    let text = scrape_until(&address, |text| value(text, "node_info", "").is_some());

    let told = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let table = corelog_node::metric_descriptions()
        .into_iter()
        .map(|metric| format!("{} {}", metric.name, metric.kind.name()));
    assert_eq!(told.collect::<Vec<_>>(), table.collect::<Vec<_>>());

    for request in ["GET /", "GET /ready", "GET /live", "GET /api/status", "GET /metrics/"] {
        assert!(ask(&address, request).starts_with("HTTP/1.1 404"), "{request}");
    }
    assert!(ask(&address, "POST /metrics").starts_with("HTTP/1.1 405"));
}

/// The words of a text that look like names of metrics.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("corelog_")).collect()
}

#[test]
fn alerts_dashboard_and_manual_use_only_metrics_that_exist() {
    let mut known = BTreeSet::new();
    for metric in corelog_node::metric_descriptions() {
        if metric.kind.name() == "histogram" {
            known.extend(["bucket", "sum", "count"].map(|part| format!("{}_{part}", metric.name)));
        } else {
            known.insert(metric.name);
        }
    }

    let alerts = run("", &["generate", "alerts"], "");
    let dashboard = run("", &["generate", "grafana"], "");
    assert_eq!((alerts.0, dashboard.0), (0, 0));
    assert_eq!(alerts.1.matches("- alert: ").count(), 21);
    let panels = serde_json::from_str::<Value>(&dashboard.1).unwrap()["panels"].take();
    assert!(panels.as_array().unwrap().len() > 20);

    for text in [&alerts.1, &dashboard.1, include_str!("../../docs/monitor.md")] {
        let used = names(text);
        assert!(used.len() > 15, "{used:?}");
        for name in used {
            assert!(known.contains(name), "{name}");
        }
    }
}

#[test]
fn each_alert_links_to_a_heading_of_the_manual() {
    let (_, rules, _) = run("", &["generate", "alerts"], "");
    let links: Vec<&str> = rules
        .lines()
        .filter_map(|line| line.split_once("runbook_url: "))
        .map(|(_, link)| link.trim_matches('"'))
        .collect();
    assert_eq!(links.len(), 21);

    for link in links {
        let (page, anchor) = link.split_once('#').unwrap();
        let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).unwrap();
        let mut headings = page.lines().filter_map(|line| line.split_once("# "));
        let is_it = |(_, title): (_, &str)| title.to_lowercase().replace(' ', "-") == anchor;
        assert!(headings.any(is_it), "{link}");
    }
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn a_core_that_spins_is_not_busy() {
    for runtime in ["runtime=ring", "runtime=glommio", "runtime=epoll"] {
        let address = free_address();
        let listen = format!("metrics.listen={address}");
        let _broker = Broker::start_with(&["-s", &listen, "-s", runtime, "-s", "spin=true"]);

        let busy = |text: &str| value(text, "core_busy_seconds_total", "core=\"0\"");
        // Each interval adds to it. On a busy machine, a core may lose its CPU in the middle of its
        // work.
        let mut last = busy(&scrape_until(&address, |text| busy(text) > Some(0.0))).unwrap();
        let is_idle = (0..60).any(|_| {
            let next = busy(&scrape_until(&address, |text| busy(text) > Some(last))).unwrap();
            next - std::mem::replace(&mut last, next) < 0.1
        });
        assert!(is_idle, "{runtime}: {last}");
    }
}

#[test]
fn the_times_of_alerts_follow_the_scrape_interval() {
    let alerts = |more: &[&str]| run("", &[&["generate", "alerts"], more].concat(), "");
    let (_, rules, _) =
        alerts(&["--scrape-interval", "1m", "--lag", "1h", "--manual", "https://wiki/"]);
    for part in ["interval: 60s", "for: 120s", "[240s]", "> 3600\n", "\"https://wiki/disks.md#"] {
        assert!(rules.contains(part), "{part}: {rules}");
    }

    let (code, _, why) = alerts(&["--scrape-interval", "0"]);
    assert!(code == 2 && why.contains("from 1s to 1h"), "{why}");
}
