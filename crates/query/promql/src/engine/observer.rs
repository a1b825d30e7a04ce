//! Tells a caller what queries select, also where the result comes from a cache or from other processes, and which bypass the cache.

use std::fmt;
use std::sync::Arc;

use model::Matcher;

use super::Engine;
use crate::control::QueryControl;
use crate::plan::QueryPlan;

type Observe = dyn Fn(&[Matcher]) + Send + Sync;

/// Is called with the matchers of each select when a query has been planned.
#[derive(Clone)]
pub struct SelectObserver(pub Arc<Observe>);

impl fmt::Debug for SelectObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SelectObserver")
    }
}

/// Is called as soon as a range query finds that the result cache will not keep its result.
#[derive(Clone)]
pub struct BypassObserver(pub Arc<dyn Fn() + Send + Sync>);

impl fmt::Debug for BypassObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BypassObserver")
    }
}

impl Engine {
    /// Returns this engine with an observer of all that it evaluates.
    pub fn observed(self, observer: Option<SelectObserver>) -> Self {
        Self { observer, ..self }
    }

    /// Returns this engine with a handle that counts the samples of the fragments that it evaluates.
    pub fn counting_in(self, control: QueryControl) -> Self {
        Self { fragment_control: Some(control), ..self }
    }

    pub(crate) fn report_cost(&self, samples_read: u64) {
        if let Some(control) = &self.fragment_control {
            control.0.add_read(samples_read);
        }
    }

    pub(crate) fn observe(&self, plan: &QueryPlan) {
        if let Some(SelectObserver(observe)) = &self.observer {
            plan.selects.iter().for_each(|select| observe(&select.matchers));
        }
    }
}
