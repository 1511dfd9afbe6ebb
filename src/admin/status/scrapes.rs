//! Filters `/metrics` by the scraper's ACLs, and warns in health about scrapers that miss series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;

use corelog_base::Principal;
use corelog_front::ClientIdentity;
use corelog_metrics::humanize::format_name;
use corelog_metrics::prometheus::Scrape;
use corelog_metrics::{Finding, FindingKind, FindingSubject};
use tokio::time::Instant;

use super::error::StatusError;
use super::service::StatusService;

/// The health warning that a scraper's ACLs hide metrics from it.
const METRICS_HIDDEN: FindingKind = FindingKind::warning("metrics_hidden");
/// How long the warning stays after a scrape. Prometheus takes an older series for stale.
const WARNING_DURATION: Duration = Duration::from_secs(300);
/// The number of scrapers that the warning names.
const SCRAPERS_MAX: usize = 8;

/// The principals whose last scrape was incomplete, each with the time of that scrape and the
/// resource types on which it lacks Describe.
#[derive(Default)]
pub(super) struct IncompleteScrapes(BTreeMap<Principal, (Instant, BTreeSet<&'static str>)>);

impl StatusService {
    /// Returns the part of `scrape` that the scraper may see. Fails unless the scraper has Describe
    /// on the cluster.
    pub(crate) async fn visible_metrics(
        &self,
        scraper: &ClientIdentity,
        scrape: &Scrape,
    ) -> Result<String, StatusError> {
        let image = self.fetch_image().await?;
        let permissions = self.permissions(&image, scraper)?;
        permissions.require_describe_cluster("/metrics")?;

        let filtered = scrape.filter(&|resource| permissions.may_describe(resource));

        self.with_incomplete_scrapes(|scrapes| {
            scrapes.record(Instant::now(), &scraper.principal, filtered.missing_acls)
        });
        self.publish_scrape_warning();
        Ok(filtered.text)
    }

    /// Sets or clears this node's warning about incomplete scrapes.
    pub(super) fn publish_scrape_warning(&self) {
        let warning = self.with_incomplete_scrapes(|scrapes| scrapes.warning(Instant::now()));
        let finding = warning.map(Finding::new);
        self.0
            .core_calls
            .post(|broker| broker.put_finding(METRICS_HIDDEN, FindingSubject::Node, finding));
    }

    fn with_incomplete_scrapes<O>(&self, access: impl FnOnce(&mut IncompleteScrapes) -> O) -> O {
        access(&mut self.0.incomplete_scrapes.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl IncompleteScrapes {
    /// Replaces what is known of a principal with the result of its latest scrape.
    fn record(
        &mut self,
        now: Instant,
        principal: &Principal,
        missing_acls: BTreeSet<&'static str>,
    ) {
        self.0.remove(principal);
        if !missing_acls.is_empty() && self.0.len() < SCRAPERS_MAX {
            self.0.insert(principal.clone(), (now, missing_acls));
        }
    }

    /// Drops the old scrapes, and returns the message about the others.
    fn warning(&mut self, now: Instant) -> Option<String> {
        self.0.retain(|_, (scraped_at, _)| now - *scraped_at < WARNING_DURATION);
        let name = self.0.keys().next()?.name();

        // An operator pastes the command into a shell, and a token or certificate chose the name.
        let is_plain = name.starts_with(char::is_alphanumeric)
            && name.chars().all(|c| c.is_alphanumeric() || "._-@".contains(c));
        let user = if is_plain && self.0.len() == 1 { name } else { "USER" };

        let scrapers = self.0.iter().map(|(principal, (_, missing_acls))| {
            let types = Vec::from_iter(missing_acls.iter().map(|name| name.to_lowercase() + "s"));
            format!(
                "{} lacks Describe on some {}",
                format_name(principal.as_str()),
                types.join(" and ")
            )
        });

        Some(format!(
            "scrapes of /metrics are incomplete, so alerts may not fire: {}. If the user should monitor the whole cluster, \
             run 'corelog acl allow {user} --monitor', and revoke any ACL that denies it Describe",
            Vec::from_iter(scrapers).join("; ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_has_a_safe_command_and_ends_after_the_last_scrape() {
        let now = Instant::now();
        let mut scrapes = IncompleteScrapes::default();

        for (name, expected) in [
            ("prometheus", "allow prometheus --"),
            ("CN=a b", "allow USER --"),
            ("--admin", "allow USER --"),
        ] {
            scrapes.record(now, &Principal::user(name), ["Topic"].into());
            assert!(scrapes.warning(now).unwrap().contains(expected));
            assert_eq!(scrapes.warning(now + WARNING_DURATION), None);
        }
    }
}
