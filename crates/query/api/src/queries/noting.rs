//! Notes what callers read, for `/api/v1/status/usage`.

use std::sync::Arc;

use access::Caller;
use model::Matcher;
use promql::SelectObserver;
use usage::{ALL_TENANTS, SEVERAL_TENANTS_PREFIX};

use super::Queries;
use crate::request::origin::RequestOrigin;

/// The read of a caller with more tenants is noted once, for all tenants.
const NOTED_TENANTS_MAX: usize = 8;
/// Grafana's Metrics Drilldown has a matcher of this label in the preview of each metric that somebody scrolls past.
const IGNORE_USAGE_LABEL: &str = "__ignore_usage__";

impl Queries {
    /// Returns what notes the selects of a caller; `None` when usage is not counted. `way` says how it reads, such as `rule`.
    pub fn usage_observer(&self, caller: &Caller, way: &str) -> Option<SelectObserver> {
        let log = Arc::clone(self.ports.usage.as_ref()?);
        let now_ms = self.ports.now_ms;
        let caller = caller.clone();
        let reader = reader(&caller, way, RequestOrigin::current().as_deref());
        Some(SelectObserver(Arc::new(move |selector: &[Matcher]| {
            if selector.iter().any(|matcher| &*matcher.name == IGNORE_USAGE_LABEL) {
                return;
            }
            match caller.tenants() {
                [only] => log.note(now_ms(), only, selector, &reader),
                several if (2..=NOTED_TENANTS_MAX).contains(&several.len()) => {
                    let marked_reader = format!("{SEVERAL_TENANTS_PREFIX}{reader}");
                    for tenant in several {
                        log.note(now_ms(), tenant, selector, &marked_reader);
                    }
                }
                _ => log.note(now_ms(), ALL_TENANTS, selector, &reader),
            }
        })))
    }

    /// Notes selects that no query makes.
    pub fn note_usage<'a>(
        &self,
        caller: &Caller,
        way: &str,
        selectors: impl IntoIterator<Item = &'a Vec<Matcher>>,
    ) {
        if let Some(SelectObserver(observe)) = self.usage_observer(caller, way) {
            selectors.into_iter().for_each(|selector| observe(selector));
        }
    }

    /// Notes the selectors of a list of labels or series that name their metrics, since a dashboard's variables need those.
    pub fn note_listing(&self, caller: &Caller, way: &str, selectors: &[Vec<Matcher>]) {
        self.note_usage(caller, way, selectors.iter().filter(|selector| drops::names_metrics(selector)));
    }
}

/// Returns a selector of the same series that counts as a read in no cluster.
pub(crate) fn ignoring_usage(matchers: impl IntoIterator<Item = Matcher>) -> Vec<Matcher> {
    matchers.into_iter().chain([Matcher::equal(IGNORE_USAGE_LABEL, "")]).collect()
}

fn reader(caller: &Caller, way: &str, origin: Option<&RequestOrigin>) -> String {
    if let Some(dashboard) = origin.and_then(|origin| origin.dashboard.as_ref()) {
        return format!("dashboard {dashboard}");
    }
    let address = origin.and_then(|origin| origin.client_ip).map(|address| address.to_string());
    match caller.name().filter(|name| *name != way).or(address.as_deref()) {
        Some(name) => format!("{way} of {name}"),
        None => way.to_owned(),
    }
}
