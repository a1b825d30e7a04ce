//! Dashboard load on the queriers of one cluster. A panel may fail or wait during a fault, but never show a wrong answer.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::configuration::QUERY_PERMITS;
use crate::fault::Site;
use crate::harness::{ApiClient, ResultSample, clock, now_ms};
use crate::history::History;

/// Panels of each kind over history, for each querier. Either kind alone is more than it runs at once.
const HISTORY_PANELS: usize = QUERY_PERMITS + 2;
const HISTORY_REFRESH: Duration = Duration::from_secs(60);
/// Also the pause after an error.
const RECENT_REFRESH: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PanelKind {
    /// Needs only the cluster's ingesters.
    Recent,
    /// Needs the bucket.
    OwnHistory,
    /// Needs the bucket and the other cluster.
    GlobalHistory,
}

#[derive(Default)]
pub(crate) struct Dashboards {
    results: Arc<Mutex<PanelResults>>,
    reload: watch::Sender<()>,
}

#[derive(Default)]
struct PanelResults {
    panels: Vec<PanelState>,
    wrong_answers: Vec<String>,
    /// The cluster whose history an operation has removed, and until when.
    removed: Option<(Site, i64)>,
}

struct PanelState {
    kind: PanelKind,
    /// When the latest query that got a response was sent.
    answered_ms: i64,
    /// Why the latest query failed, if it did.
    error: Option<String>,
    is_waiting: bool,
}

struct Panel {
    index: usize,
    kind: PanelKind,
    site: Site,
    querier: ApiClient,
    history: History,
    results: Arc<Mutex<PanelResults>>,
}

impl Dashboards {
    /// Starts the panels; they end when this is dropped.
    pub(crate) fn open(&self, site: Site, queriers: &[ApiClient], history: History) {
        let mut kinds = [PanelKind::OwnHistory, PanelKind::GlobalHistory].repeat(HISTORY_PANELS);
        kinds.push(PanelKind::Recent);
        let panels = &mut self.results.lock().panels;
        for querier in queriers {
            for &kind in &kinds {
                let results = Arc::clone(&self.results);
                let panel =
                    Panel { index: panels.len(), kind, site, querier: querier.clone(), history, results };
                panels.push(PanelState { kind, answered_ms: 0, error: None, is_waiting: true });
                tokio::spawn(panel.run(self.reload.subscribe()));
            }
        }
    }

    /// Reloads all panels at once, as people do when something breaks.
    pub(crate) fn reload(&self) {
        self.reload.send_replace(());
    }

    /// Lets the history of a cluster be missing from the responses to queries that are sent until then.
    pub(crate) fn allow_missing(&self, site: Site, until_ms: i64) {
        self.results.lock().removed = Some((site, until_ms));
    }

    /// Returns an error unless every panel of a kind got a response to a query that it sent since then.
    pub(crate) fn all_answered(&self, kind: PanelKind, since_ms: i64) -> Result<(), String> {
        let results = self.results.lock();
        match results.panels.iter().find(|panel| panel.kind == kind && panel.answered_ms < since_ms) {
            Some(panel) => Err(format!("a {kind:?} panel has no answer; error: {:?}", panel.error)),
            None => Ok(()),
        }
    }

    /// Returns an error if a panel still waits, or shows an error.
    pub(crate) fn all_work(&self) -> Result<(), String> {
        match self.results.lock().panels.iter().find(|panel| panel.is_waiting || panel.error.is_some()) {
            Some(panel) => Err(format!("a {:?} panel has no answer; error: {:?}", panel.kind, panel.error)),
            None => Ok(()),
        }
    }

    pub(crate) fn any_answered(&self, kind: PanelKind, since_ms: i64) -> bool {
        self.results.lock().panels.iter().any(|panel| panel.kind == kind && panel.answered_ms > since_ms)
    }

    pub(crate) fn take_wrong_answers(&self) -> Vec<String> {
        std::mem::take(&mut self.results.lock().wrong_answers)
    }
}

impl PanelState {
    fn finish(&mut self, requested_ms: i64, response: Result<(), String>) {
        if response.is_ok() {
            self.answered_ms = requested_ms;
        }
        self.error = response.err();
        self.is_waiting = false;
    }
}

impl Panel {
    async fn run(self, mut reload: watch::Receiver<()>) {
        loop {
            let requested_ms = now_ms();
            self.results.lock().panels[self.index].is_waiting = true;
            let response = self.ask(requested_ms).await;
            let is_slow = response.is_ok() && self.kind != PanelKind::Recent;
            let pause = if is_slow { HISTORY_REFRESH } else { RECENT_REFRESH };
            self.results.lock().panels[self.index].finish(requested_ms, response);
            if let Ok(Err(_dropped)) = tokio::time::timeout(pause, reload.changed()).await {
                return;
            }
        }
    }

    /// Sends the panel's query. A response with a warning counts as an error.
    async fn ask(&self, requested_ms: i64) -> Result<(), String> {
        let site = self.site;
        let (selector, sums) = match self.kind {
            PanelKind::Recent => {
                // The range outlasts the longest fault, and stays within the hour that heads keep.
                let selector = format!("last_over_time(fleet_weight{{cluster=\"{site}\"}}[30m])");
                (selector, vec![(requested_ms, site.weight())])
            }
            PanelKind::OwnHistory => {
                (format!("fleet_history{{cluster=\"{site}\"}}"), self.history.sums(&[site]))
            }
            PanelKind::GlobalHistory => ("fleet_history".to_owned(), self.history.sums(&Site::BOTH)),
        };
        // No two queries are the same, so that the result cache cannot answer.
        let offset = requested_ms * 100 + self.index as i64;
        let query = format!("sum({selector}) + {offset} - {offset}");
        let start_ms = sums[0].0;
        let end_ms = sums[sums.len() - 1].0;
        let step_ms = sums.get(1).map_or(1000, |(time_ms, _)| time_ms - start_ms);
        let response = self.querier.range(&query, start_ms, end_ms, step_ms).await?;
        let is_right = match response.as_slice() {
            [(_, samples)] => *samples == sums || self.lacks_only_removed(requested_ms, samples),
            [] => self.lacks_only_removed(requested_ms, &[]),
            _ => false,
        };
        if !is_right {
            let wrong = format!("at {} {query} gave {response:?}, not {sums:?}", clock(requested_ms));
            self.results.lock().wrong_answers.push(wrong);
        }
        Ok(())
    }

    /// Returns whether a response is right but for history that was removed when it was asked. Shards delete one by one.
    fn lacks_only_removed(&self, requested_ms: i64, samples: &[ResultSample]) -> bool {
        let removed = self.results.lock().removed.filter(|(_, until_ms)| requested_ms <= *until_ms);
        let Some((removed, _)) = removed else { return false };
        let (least, most) = match self.kind {
            PanelKind::OwnHistory if removed == self.site => {
                (self.history.sums(&[]), self.history.sums(&[removed]))
            }
            PanelKind::GlobalHistory => {
                (self.history.sums(&[removed.other()]), self.history.sums(&Site::BOTH))
            }
            PanelKind::OwnHistory | PanelKind::Recent => return false,
        };
        least.iter().zip(most).all(|((time_ms, least), (_, most))| {
            let found = samples.iter().find(|(at_ms, _)| at_ms == time_ms);
            (*least..=most).contains(&found.map_or(0.0, |(_, value)| *value))
        })
    }
}
