//! All certificates of a node, and what the log, the metrics and the cluster's health say about them.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_broker::{Finding, FindingKind, Subject};
use corelog_metrics::tallies::{CERTIFICATE_EXPIRY, CERTIFICATE_LIFETIME};
use corelog_tls::{Certificate, date, now};

use super::expiry::{warning, without_renewed};
use super::source::Source;
use crate::config::Settings;
use crate::config::protocols::NATIVE;
use crate::config::tls::TlsListeners;
use crate::cores::findings::Reporter;
use crate::data_dir::blocking::on_disk;
use crate::error::Error;

const EXPIRES: FindingKind = FindingKind::warning("certificate_expires");
const NOT_RELOADED: FindingKind = FindingKind::warning("certificate_not_reloaded");

const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Certificates {
    sources: Vec<Source>,
    /// Of the certificate that the node issues itself.
    own_lifetime: Duration,
    /// What the health has been told of [`EXPIRES`] and [`NOT_RELOADED`].
    told: [Option<String>; 2],
}

impl Certificates {
    /// Reads all files, and gives `settings` the TLS of each listener. The node's own files may still be missing. It
    /// blocks.
    ///
    /// # Errors
    /// A line for each fault.
    pub(crate) fn load(settings: &mut Settings) -> Result<Self, Error> {
        let node = settings.node_stores();
        let mut sources = Vec::new();
        let mut listeners = TlsListeners::default();
        for (endpoint, config) in settings.tls_configs() {
            let (source, tls) = Source::of_listener(&endpoint, config, node.as_ref());
            sources.push(source);
            listeners.insert(&endpoint, tls);
        }
        let absent = node
            .iter()
            .flat_map(|node| node.files())
            .filter(|path| !path.exists());
        let absent: Vec<String> = absent
            .map(|path| format!("read {}:", path.display()))
            .collect();
        sources.extend(node.map(Source::of_node));
        sources.iter_mut().for_each(|source| source.load(now()));
        let certificates = Self {
            sources,
            own_lifetime: settings.security.certificate_lifetime,
            told: [None, None],
        };
        let mut wrong = certificates.failures();
        wrong.retain(|line| !absent.iter().any(|start| line.starts_with(start)));
        if !wrong.is_empty() {
            return Err(wrong.join("\n").into());
        }
        settings.start_tls(listeners);
        Ok(certificates)
    }

    /// What works, and is probably not meant: a sentence each. It blocks.
    pub(crate) fn doubts(&self, settings: &Settings) -> Vec<String> {
        let kafka = settings.listeners().unwrap_or_default().into_iter();
        let mut told: Vec<(String, String)> = kafka.map(|one| (one.name, one.host)).collect();
        let native = settings.native_listen().ok().flatten();
        told.extend(native.map(|at| (NATIVE.to_owned(), settings.native_host(at))));
        let mut doubts: Vec<String> = self
            .sources
            .iter()
            .filter_map(Source::doubt_of_trust)
            .collect();
        for source in self.sources.iter().filter(|source| !source.is_own()) {
            let (Some(listener), Some(identity)) = (&source.listener, &source.identity) else {
                continue;
            };
            let hosts = told.iter().filter(|(name, _)| *name == listener.name);
            doubts.extend(hosts.filter(|(_, host)| !identity.names(host)).map(|(_, host)| {
                format!(
                    "clients are told {host}, which the certificate of {} does not name: add it to the \
                     subjectAltName, or advertise one of its names",
                    identity.certificate().subject
                )
            }));
            let open = source
                .secret_files()
                .filter(|path| path.metadata().is_ok_and(|file| file.mode() & 0o004 != 0));
            doubts.extend(open.map(|path| {
                let path = path.display();
                format!("every user of this host can read the secret in {path}: chmod 600 {path}")
            }));
        }
        for (_, config) in settings.tls_configs() {
            doubts.extend(config.rules.doubts());
        }
        doubts.sort();
        doubts.dedup();
        doubts
    }

    /// Reads the node's own files again, which the start has renewed. Then it watches all files until the process ends.
    ///
    /// # Errors
    /// A listener is still without a certificate.
    pub(crate) async fn watch(
        mut self,
        settings: &Settings,
        findings: Reporter,
    ) -> Result<(), Error> {
        if self.sources.is_empty() {
            return Ok(());
        }
        let settings = settings.clone();
        self = on_disk(move || {
            let own = self
                .sources
                .iter_mut()
                .filter(|source| source.is_own() || source.identity.is_none());
            own.for_each(|source| source.load(now()));
            self.doubts(&settings)
                .iter()
                .for_each(|doubt| tracing::warn!("{doubt}"));
            self
        })
        .await;
        if self.sources.iter().any(|source| source.identity.is_none()) {
            return Err(self.failures().join("\n").into());
        }
        tokio::spawn(async move {
            loop {
                for (kind, why) in self.news(now()) {
                    findings.put(kind, Subject::Node, why.map(Finding::new));
                }
                tokio::time::sleep(LOOK_EVERY).await;
                self = on_disk(move || {
                    self.look(now());
                    self
                })
                .await;
            }
        });
        Ok(())
    }

    pub(super) fn look(&mut self, now: TimestampMs) {
        for source in &mut self.sources {
            if source.look(now)
                && let (Some(listener), Some(identity), None) =
                    (&source.listener, &source.identity, &source.failure)
            {
                let certificate = identity.certificate();
                let subject = &certificate.subject;
                let expires = date(certificate.not_after);
                tracing::info!(
                    listener = listener.label(),
                    subject,
                    expires,
                    "reloaded the certificate"
                );
                if let Some(doubt) = source.doubt_of_trust() {
                    tracing::warn!("{doubt}");
                }
            }
        }
    }

    /// The findings that have changed. Each is logged once.
    pub(super) fn news(&mut self, now: TimestampMs) -> Vec<(FindingKind, Option<String>)> {
        for source in &self.sources {
            if let (Some(listener), Some(identity)) = (&source.listener, &source.identity) {
                let label = listener.label();
                let own = identity.certificate();
                let from = own.not_before.0 / 1000;
                let until = own.not_after.0 / 1000;
                CERTIFICATE_EXPIRY.set(&label, until as f64);
                // The node's certificate is backdated.
                let lifetime = if source.is_own() {
                    self.own_lifetime.as_secs_f64()
                } else {
                    (until - from) as f64
                };
                CERTIFICATE_LIFETIME.set(&label, lifetime);
            }
        }
        let expires = self.expiring(now);
        let failure = self.failures().into_iter().next();
        let failure = failure.map(|why| format!("the old certificate stays in use: {why}"));
        let mut news = Vec::new();
        for ((kind, why), told) in [(EXPIRES, expires), (NOT_RELOADED, failure)]
            .into_iter()
            .zip(&mut self.told)
        {
            if *told != why {
                why.iter().for_each(|why| tracing::warn!("{why}"));
                told.clone_from(&why);
                news.push((kind, why));
            }
        }
        news
    }

    /// The certificates that expire soon. The remedy depends on who has issued them.
    fn expiring(&self, now: TimestampMs) -> Option<String> {
        let [mut own, mut authorities, mut files]: [Vec<&Certificate>; 3] = Default::default();
        for source in &self.sources {
            match &source.identity {
                Some(identity) if source.is_own() => own.push(identity.certificate()),
                Some(identity) => files.extend(identity.certificates()),
                None => {}
            }
            let trusted = source.trust.iter().map(|trust| trust.certificates());
            match source.listener {
                None => authorities.extend(trusted.flat_map(without_renewed)),
                Some(_) => files.extend(trusted.flat_map(without_renewed)),
            }
        }
        files.retain(|one| !authorities.contains(one));
        // The node's certificate is backdated, so its dates don't tell when a renewal is overdue.
        let quarter_ms = i64::try_from(self.own_lifetime.as_millis() / 4).unwrap_or(i64::MAX);
        own.retain(|one| one.not_after.0 - now.0 < quarter_ms);
        let remedies = [
            (
                own,
                "the node should have renewed it by now; see its log, and check its clock",
            ),
            (
                authorities,
                "make a new authority with `corelog security authority`",
            ),
            (files, "replace its file; no restart is needed"),
        ];
        let sentences = remedies.into_iter().filter_map(|(all, remedy)| {
            Some(format!("{}: {remedy}", warning(all.into_iter(), now)?))
        });
        sentences.reduce(|first, next| format!("{first}. Also, {next}"))
    }

    /// Listeners share their files, so each line stands once.
    fn failures(&self) -> Vec<String> {
        let failures = self
            .sources
            .iter()
            .filter_map(|source| source.failure.as_ref());
        let mut lines: Vec<String> = failures.map(ToString::to_string).collect();
        lines.sort();
        lines.dedup();
        lines
    }
}
