//! Judges what the pagers got during a step. Pure functions of the record.
//!
//! The promise: either rules are evaluated and their notifications delivered, or within three minutes a person is told that
//! they are not. Where nobody can be told, Watchdog stops no later than Prometheus's would.

use std::collections::{BTreeMap, BTreeSet};

use crate::fault::Site;
use crate::harness::clock;
use crate::operation::{ADDED_LABEL, OperationKind};
use crate::receivers::Page;
use crate::schedule::{Impact, Step};
use crate::target::{Probe, STEADY_IDS};

pub(crate) const PROMISE_MS: i64 = 180_000;
/// When a probe counts as held up by a fault that must not touch it. Scrape, write, evaluation and `group_wait` take up to 10 s
/// together; a rule or a notification that queues behind the fault takes minutes.
pub(crate) const UNAFFECTED_MS: i64 = 45_000;
/// Prometheus's alerts last four minutes. The rest is for the last evaluation and the last delivery.
pub(crate) const WATCHDOG_MS: i64 = 240_000 + 15_000;
/// The alarms that say that rules are not evaluated.
const OUTAGE_ALARMS: [&str; 2] = ["NornControlGroupUnavailable", "NornRulesNotEvaluated"];

pub(crate) struct StepRecord {
    pub(crate) began_ms: i64,
    pub(crate) healed_ms: i64,
    pub(crate) ended_ms: i64,
    pub(crate) failed_operations: Vec<String>,
    pub(crate) recovery: Result<(), String>,
    pub(crate) sites: [SiteRecord; 2],
}

pub(crate) struct SiteRecord {
    pub(crate) site: Site,
    /// All that were on at the end of the step.
    pub(crate) probes: Vec<Probe>,
    pub(crate) pages: Vec<Page>,
    /// What was wrong with the dashboards and the crowd.
    pub(crate) problems: Vec<String>,
}

/// Returns how long a probe may take during the fault, or `None` if it cannot arrive.
pub(crate) fn delivery_limit_ms(impact: Impact) -> Option<i64> {
    match impact {
        Impact::Unaffected => Some(UNAFFECTED_MS),
        Impact::Degraded => Some(PROMISE_MS),
        Impact::Outage => None,
    }
}

pub(crate) fn arrival_ms(site: Site, pages: &[Page], probe: &Probe) -> Option<i64> {
    let since = &pages[pages.partition_point(|page| page.at_ms < probe.on_ms)..];
    since
        .iter()
        .find(|page| page.is_firing && is_alert(page, site, "Probe", &probe.id))
        .map(|page| page.at_ms)
}

/// Returns an error unless the pager shows what is true of a healthy cluster.
pub(crate) fn pager_health(
    site: Site,
    pages: &[Page],
    probes: &[Probe],
    since_ms: i64,
) -> Result<(), String> {
    for (name, id) in true_alerts(probes) {
        let latest = pages.iter().rfind(|page| is_alert(page, site, name, id) && !is_relabelled(page));
        if !latest.is_some_and(|page| page.is_firing) {
            return Err(format!("{name} {id} is not firing at the pager"));
        }
    }
    if last_heartbeat_ms(pages, i64::MAX) < Some(since_ms) {
        return Err("Watchdog is silent".to_owned());
    }
    let alarms = pages.iter().filter(|page| OUTAGE_ALARMS.contains(&page.name()));
    let latest: BTreeMap<_, &Page> = alarms.map(|page| (&page.labels, page)).collect();
    match latest.values().find(|page| page.is_firing) {
        Some(page) => Err(format!("{} is not resolved", page.name())),
        None => Ok(()),
    }
}

/// Returns the violations of a step.
pub(crate) fn judge(step: &Step, record: &StepRecord) -> Vec<String> {
    let mut violations = record.failed_operations.clone();
    for at in &record.sites {
        let found = [
            late_probe(step, record, at),
            missing_alarm(step, record, at),
            false_alarm(step, at),
            incomplete_alarm(at),
            false_heartbeat(step, record, at),
            false_resolution(step, at),
        ];
        let found = found.into_iter().flatten().chain(at.problems.iter().cloned());
        violations.extend(found.map(|violation| format!("{}: {violation}", at.site)));
    }
    violations.extend(record.recovery.clone().err());
    violations
}

/// Returns the measured times of a step, in one line.
pub(crate) fn summary(record: &StepRecord) -> String {
    let seconds = |time_ms: i64| (time_ms - record.began_ms) / 1000;
    let mut parts =
        vec![format!("healed at {} s, ended at {} s", seconds(record.healed_ms), seconds(record.ended_ms))];
    for at in &record.sites {
        let delays = probes_during(record, at)
            .map(|probe| arrival_ms(at.site, &at.pages, probe).unwrap_or(record.ended_ms) - probe.on_ms);
        parts.push(format!("{}: slowest probe {} s", at.site, delays.max().unwrap_or(0) / 1000));
        let mut seen = BTreeSet::new();
        let alarms =
            at.pages.iter().filter(|page| page.is_firing && is_alarm(page) && seen.insert(page.name()));
        parts.extend(alarms.map(|page| format!("{} at {} s", page.name(), seconds(page.at_ms))));
    }
    parts.join("; ")
}

fn late_probe(step: &Step, record: &StepRecord, at: &SiteRecord) -> Option<String> {
    let limit_ms = delivery_limit_ms(step.impact(at.site))?;
    let late = probes_during(record, at).find(|probe| {
        arrival_ms(at.site, &at.pages, probe).is_none_or(|arrival_ms| arrival_ms > probe.on_ms + limit_ms)
    })?;
    Some(format!("an alert that began at {} was not paged within {} s", clock(late.on_ms), limit_ms / 1000))
}

fn missing_alarm(step: &Step, record: &StepRecord, at: &SiteRecord) -> Option<String> {
    let is_due = step.is_long && step.impact(at.site) == Impact::Outage && step.can_raise_alarm(at.site);
    let is_reported = outage_alarms(at).any(|page| page.at_ms <= record.began_ms + PROMISE_MS);
    (is_due && !is_reported)
        .then(|| "nobody was told within three minutes that rules are not evaluated".to_owned())
}

fn false_alarm(step: &Step, at: &SiteRecord) -> Option<String> {
    let page = outage_alarms(at).next().filter(|_| step.impact(at.site) != Impact::Outage)?;
    Some(format!("{} was paged at {} without an outage", page.name(), clock(page.at_ms)))
}

fn incomplete_alarm(at: &SiteRecord) -> Option<String> {
    let is_complete = |page: &Page| {
        page.label("cluster") == at.site.name() && !page.label("severity").is_empty() && page.has_runbook
    };
    let page = at.pages.iter().find(|page| page.is_firing && is_alarm(page) && !is_complete(page))?;
    Some(format!("an alarm lacks its cluster, severity or runbook_url: {page:?}"))
}

fn false_heartbeat(step: &Step, record: &StepRecord, at: &SiteRecord) -> Option<String> {
    let after_ms = last_heartbeat_ms(&at.pages, record.healed_ms)? - record.began_ms;
    (step.impact(at.site) == Impact::Outage && after_ms > WATCHDOG_MS)
        .then(|| format!("Watchdog was still paged {} s into the outage", after_ms / 1000))
}

fn false_resolution(step: &Step, at: &SiteRecord) -> Option<String> {
    // Without a ruler, alerts expire as those of a dead Prometheus do.
    if step.is_long && !step.survives(at.site, "ruler") {
        return None;
    }
    // An alert under other labels is another alert, and the one before it ends.
    if step.has(OperationKind::LabelChange, at.site) {
        return None;
    }
    let is_true = |page: &Page| true_alerts(&at.probes).any(|(name, id)| is_alert(page, at.site, name, id));
    let page = at.pages.iter().find(|page| !page.is_firing && is_true(page) && !is_relabelled(page))?;
    Some(format!("{} {} was falsely resolved at {}", page.name(), page.label("id"), clock(page.at_ms)))
}

/// Returns the names and `id`s of the alerts whose condition holds.
fn true_alerts(probes: &[Probe]) -> impl Iterator<Item = (&str, &str)> {
    let steady = STEADY_IDS.into_iter().flat_map(|id| [("SteadyErrors", id), ("BudgetBurn", id)]);
    steady.chain([("BothClusters", "")]).chain(probes.iter().map(|probe| ("Probe", probe.id.as_str())))
}

fn probes_during<'a>(record: &StepRecord, at: &'a SiteRecord) -> impl Iterator<Item = &'a Probe> {
    let fault_ms = record.began_ms..record.healed_ms;
    at.probes.iter().filter(move |probe| fault_ms.contains(&probe.on_ms))
}

fn outage_alarms(at: &SiteRecord) -> impl Iterator<Item = &Page> {
    at.pages.iter().filter(|page| page.is_firing && OUTAGE_ALARMS.contains(&page.name()))
}

fn last_heartbeat_ms(pages: &[Page], before_ms: i64) -> Option<i64> {
    let is_heartbeat = |page: &&Page| page.is_firing && page.name() == "Watchdog" && page.at_ms < before_ms;
    pages.iter().filter(|page| !is_relabelled(page)).rfind(is_heartbeat).map(|page| page.at_ms)
}

/// Returns whether a page is of an alert from during a label change. Such an alert may end minutes after the change back.
fn is_relabelled(page: &Page) -> bool {
    page.labels.contains_key(ADDED_LABEL)
}

fn is_alarm(page: &Page) -> bool {
    page.name().starts_with("Norn")
}

fn is_alert(page: &Page, site: Site, name: &str, id: &str) -> bool {
    page.name() == name && page.label("id") == id && page.label("job") == site.name()
}
