//! Watches all certificates of a node, and reports on them to the log, the metrics and the
//! cluster's health.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_config::{NATIVE_LISTENER_NAME, NodeSettings, TlsListeners};
use corelog_data_dir::blocking::run_blocking;
use corelog_metrics::process_wide::{CERTIFICATE_EXPIRY, CERTIFICATE_LIFETIME};
use corelog_metrics::{Finding, FindingKind, FindingSubject};
use corelog_node_error::Error;
use corelog_tls::{CertificateInfo, format_date, now};

use super::expiry::{expiry_warning, without_renewed};
use super::source::CertificateSource;
use crate::cores::findings::FindingReporter;

/// The health warning that a certificate expires soon, or has expired.
const CERTIFICATE_EXPIRES: FindingKind = FindingKind::warning("certificate_expires");
/// The health warning that changed TLS files could not be loaded.
const CERTIFICATE_NOT_RELOADED: FindingKind = FindingKind::warning("certificate_not_reloaded");

/// How often the TLS files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The mode bit that lets every user read a file.
const WORLD_READABLE: u32 = 0o004;

/// Reloads the TLS files of all listeners when they change, and warns of expiring certificates.
pub(crate) struct CertificateWatcher {
    sources: Vec<CertificateSource>,
    /// The configured lifetime of the certificate that the node issues itself.
    node_certificate_lifetime: Duration,
    /// The messages last reported for [`CERTIFICATE_EXPIRES`] and [`CERTIFICATE_NOT_RELOADED`], in
    /// this order.
    reported: [Option<String>; 2],
}

impl CertificateWatcher {
    /// Loads all TLS files, and stores each listener's TLS handle in `settings`. The node's own
    /// files may still be missing. It blocks on file I/O.
    ///
    /// # Errors
    /// If a file can't be used. The message has one line per error.
    pub(crate) fn load(settings: &mut NodeSettings) -> Result<Self, Error> {
        let node_stores = settings.node_stores();
        let mut sources = Vec::new();
        let mut listeners = TlsListeners::default();
        for (endpoint, mut config) in settings.tls_configs() {
            config.rules.reserve(settings.reserved_principal());
            let (source, tls) =
                CertificateSource::for_listener(&endpoint, config, node_stores.as_ref());
            sources.push(source);
            listeners.insert(&endpoint, tls);
        }

        // The start creates the node's own files later, so errors that they are missing are
        // ignored.
        let missing_files: Vec<OsString> = node_stores
            .iter()
            .flat_map(|node_stores| node_stores.files())
            .filter(|path| !path.exists())
            .map(OsString::from)
            .collect();
        sources.extend(node_stores.map(CertificateSource::for_node));
        sources.iter_mut().for_each(|source| source.load(now()));

        let certificates = Self {
            sources,
            node_certificate_lifetime: settings.security.certificate_lifetime,
            reported: [None, None],
        };
        let errors = certificates.load_errors_where(|error| {
            error.unreadable_path().is_none_or(|path| !missing_files.contains(&path.into()))
        });
        if !errors.is_empty() {
            return Err(errors.join("\n").into());
        }

        settings.set_tls_listeners(listeners);
        Ok(certificates)
    }

    /// Returns a warning for each part of the TLS setup that works but is probably a mistake. It
    /// blocks on file I/O.
    pub(crate) fn configuration_warnings(&self, settings: &NodeSettings) -> Vec<String> {
        let kafka = settings.listeners().unwrap_or_default().into_iter();
        let mut advertised: Vec<(String, String)> =
            kafka.map(|listener| (listener.name, listener.advertised_host)).collect();
        let native = settings.native_listen().ok().flatten();
        advertised.extend(native.map(|address| {
            (NATIVE_LISTENER_NAME.to_owned(), settings.native_advertised_host(address))
        }));

        let mut warnings: Vec<String> =
            self.sources.iter().filter_map(CertificateSource::trust_store_warning).collect();
        for source in self.sources.iter().filter(|source| !source.is_node_issued()) {
            let (Some(listener), Some(identity)) = (&source.listener, &source.identity) else {
                continue;
            };

            let hosts = advertised.iter().filter(|(name, _)| *name == listener.name);
            warnings.extend(hosts.filter(|(_, host)| !identity.matches_host(host)).map(|(_, host)| {
                format!(
                    "the advertised host is {host}, which the certificate of {} does not name: add it to the \
                     subjectAltName, or advertise one of its names",
                    identity.certificate().subject
                )
            }));

            let world_readable = source
                .secret_files()
                .filter(|path| path.metadata().is_ok_and(|file| file.mode() & WORLD_READABLE != 0));
            warnings.extend(world_readable.map(|path| {
                let path = path.display();
                format!("every user of this host can read the secret in {path}: chmod 600 {path}")
            }));
        }

        for (_, config) in settings.tls_configs() {
            warnings.extend(config.rules.warnings());
        }

        warnings.sort();
        warnings.dedup();
        warnings
    }

    /// Reloads the node's own files, which the start has renewed. Then spawns a task that watches
    /// all files until the process ends.
    ///
    /// # Errors
    /// If a listener still has no certificate.
    pub(crate) async fn start(
        mut self,
        settings: &NodeSettings,
        findings: FindingReporter,
    ) -> Result<(), Error> {
        if self.sources.is_empty() {
            return Ok(());
        }

        let settings = settings.clone();
        self = run_blocking(move || {
            let outdated = self
                .sources
                .iter_mut()
                .filter(|source| source.is_node_issued() || source.identity.is_none());
            outdated.for_each(|source| source.load(now()));
            self.configuration_warnings(&settings)
                .iter()
                .for_each(|message| tracing::warn!("{message}"));
            self
        })
        .await;
        if self.sources.iter().any(|source| source.identity.is_none()) {
            return Err(self.load_errors().join("\n").into());
        }

        tokio::spawn(async move {
            loop {
                for (kind, message) in self.update_findings(now()) {
                    findings.put(kind, FindingSubject::Node, message.map(Finding::new));
                }

                tokio::time::sleep(POLL_INTERVAL).await;
                self = run_blocking(move || {
                    self.reload_changed(now());
                    self
                })
                .await;
            }
        });

        Ok(())
    }

    /// Reloads the files that have changed, and logs each reloaded certificate.
    ///
    /// A file is read only after it has stayed unchanged for a second.
    pub(super) fn reload_changed(&mut self, now: TimestampMs) {
        for source in &mut self.sources {
            if source.reload_if_changed(now)
                && let (Some(listener), Some(identity), None) =
                    (&source.listener, &source.identity, &source.load_error)
            {
                let certificate = identity.certificate();
                let subject = &certificate.subject;
                let expires = format_date(certificate.not_after);
                tracing::info!(
                    listener = listener.label(),
                    subject,
                    expires,
                    "reloaded the certificate"
                );
                if let Some(message) = source.trust_store_warning() {
                    tracing::warn!("{message}");
                }
            }
        }
    }

    /// Updates the expiry metrics, and returns the health findings that have changed since the last
    /// call. A message of `None` clears its finding. Each new message is logged once.
    pub(super) fn update_findings(
        &mut self,
        now: TimestampMs,
    ) -> Vec<(FindingKind, Option<String>)> {
        for source in &self.sources {
            if let (Some(listener), Some(identity)) = (&source.listener, &source.identity) {
                let label = listener.label();
                let certificate = identity.certificate();
                let from = certificate.not_before.0 / 1000;
                let until = certificate.not_after.0 / 1000;
                CERTIFICATE_EXPIRY.set(&label, until as f64);

                // The node's certificate is backdated, so its dates overstate its lifetime.
                let lifetime = if source.is_node_issued() {
                    self.node_certificate_lifetime.as_secs_f64()
                } else {
                    (until - from) as f64
                };
                CERTIFICATE_LIFETIME.set(&label, lifetime);
            }
        }

        let expires = self.expiry_message(now);
        let failure = self.load_errors().into_iter().next();
        let failure = failure.map(|message| format!("the old certificate stays in use: {message}"));

        let mut changes = Vec::new();
        for ((kind, message), reported) in
            [(CERTIFICATE_EXPIRES, expires), (CERTIFICATE_NOT_RELOADED, failure)]
                .into_iter()
                .zip(&mut self.reported)
        {
            if *reported != message {
                message.iter().for_each(|message| tracing::warn!("{message}"));
                reported.clone_from(&message);
                changes.push((kind, message));
            }
        }

        changes
    }

    /// Describes the certificates that expire soon, if any. The remedy depends on their issuer.
    fn expiry_message(&self, now: TimestampMs) -> Option<String> {
        let mut node_issued: Vec<&CertificateInfo> = Vec::new();
        let mut authorities: Vec<&CertificateInfo> = Vec::new();
        let mut provided: Vec<&CertificateInfo> = Vec::new();
        for source in &self.sources {
            match &source.identity {
                Some(identity) if source.is_node_issued() => {
                    node_issued.push(identity.certificate())
                }
                Some(identity) => provided.extend(identity.certificates()),
                None => {}
            }

            let trusted = source.trust.iter().map(|trust| trust.certificates());
            match source.listener {
                None => authorities.extend(trusted.flat_map(without_renewed)),
                Some(_) => provided.extend(trusted.flat_map(without_renewed)),
            }
        }

        provided.retain(|certificate| !authorities.contains(certificate));
        // The node's certificate is backdated, so its dates don't show when a renewal is overdue.
        let quarter_ms =
            i64::try_from(self.node_certificate_lifetime.as_millis() / 4).unwrap_or(i64::MAX);
        node_issued.retain(|certificate| certificate.not_after.0 - now.0 < quarter_ms);

        let remedies = [
            (
                node_issued,
                "the node should have renewed it by now; see its log, and check its clock",
            ),
            (authorities, "make a new authority with `corelog security authority`"),
            (provided, "replace its file; no restart is needed"),
        ];
        let sentences = remedies.into_iter().filter_map(|(certificates, remedy)| {
            Some(format!("{}: {remedy}", expiry_warning(certificates.into_iter(), now)?))
        });
        sentences.reduce(|first, next| format!("{first}. Also, {next}"))
    }

    /// Returns the errors of the last loads. Duplicates are removed, because listeners share files.
    fn load_errors(&self) -> Vec<String> {
        self.load_errors_where(|_| true)
    }

    /// Returns the distinct messages of the load errors that `is_relevant` accepts, sorted.
    fn load_errors_where(&self, is_relevant: impl Fn(&corelog_tls::Error) -> bool) -> Vec<String> {
        let failures = self
            .sources
            .iter()
            .filter_map(|source| source.load_error.as_ref())
            .filter(|error| is_relevant(error));
        let mut lines: Vec<String> = failures.map(ToString::to_string).collect();
        lines.sort();
        lines.dedup();
        lines
    }
}
