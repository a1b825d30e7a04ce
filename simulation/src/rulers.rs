//! Rulers: the role as the binary runs it, on machines of their own. Its queries are answered by [`crate::signals`]; what it
//! stores and sends is checked by [`crate::alert_history`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use alerts::{AlertCommand, AlertTimes, GroupRight};
use async_trait::async_trait;
use cluster::{ClusterLevel, ControlState, MemberRole};
use config::ValueSources;
use discovery::AlertingConfig;
use http_client::StreamDialer;
use model::{Epoch, NodeId, is_stale};
use ruler::{AlertSettings, AlertmanagerAccess, RuleSources, RulerAppenders, RulerConfig, RulerRole};
use service::ServiceContext;
use session::KnownSession;
use storage::{AppendOutcome, Appender, StorageError, WriteRequest};

use crate::alert_history::RulerProcess;
use crate::alertmanager;
use crate::environment::SimulationEnvironment;
use crate::ingester::{ProcessExit, session, session_config};

/// Name of the rule file in the working directory. It is part of the names of leases, which must not differ between two runs.
pub(crate) const RULE_FILE: &str = "rules.yml";
/// Contents of the rule file.
pub(crate) const RULES: &str = include_str!("../rules.yml");
/// Number of rules in it.
pub(crate) const RULE_COUNT: usize = 2;

const ALERTING: &str = "alerting: {alertmanagers: [{static_configs: [{targets: ['alertmanager:1']}]}]}";
/// Pause between two notices of an alert.
const RESEND_DELAY_MS: i64 = 2_000;
/// Timeout of a rule's query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The series with the start of each alert, which is stored at each evaluation.
const STATE_METRIC: &str = "ALERTS_FOR_STATE";

/// Runs the process of a ruler.
pub(crate) async fn run(environment: SimulationEnvironment, process: RulerProcess) -> ProcessExit {
    let context = ServiceContext::new("ruler");
    let own = session_config(&environment, process.0, MemberRole::Ruler, ClusterLevel::NEWEST);
    let session = session(&environment, process.0, own, &context);
    let session = session.wait_joined().await;
    let results = Arc::new(ResultStore { environment: environment.clone(), process });
    let results = RulerAppenders { current: results.clone(), late: results };
    let ruler_environment = environment.clone();
    let dialer =
        StreamDialer::dialing(move |_| Ok(Box::new(alertmanager::connect(ruler_environment.clone()))));
    let alertmanagers = AlertmanagerAccess { dialer, ..AlertmanagerAccess::default() };
    let memory = storage::MemoryPool::new(u64::MAX);
    let ruler = RulerRole::build(
        config(),
        &context,
        Arc::clone(&session),
        results,
        alertmanagers,
        RuleSources::default(),
        memory,
    )
    .await;
    let ruler = ruler.expect("the rules are valid");
    ruler.start();
    use_lost_leases(&environment, &session).await;
    ProcessExit::Failed
}

fn config() -> RulerConfig {
    let times = AlertTimes { resend_delay_ms: RESEND_DELAY_MS, ..AlertSettings::default().times };
    RulerConfig {
        rule_files: vec![PathBuf::from(RULE_FILE)],
        query_timeout: QUERY_TIMEOUT,
        alerting: alerting(),
        alerts: AlertSettings { times, ..AlertSettings::default() },
        ..RulerConfig::default()
    }
}

fn alerting() -> AlertingConfig {
    let sources = ValueSources { base_dir: Path::new(""), variable: &|_| None };
    discovery::Config::parse(ALERTING, sources).expect("a valid section").alerting
}

/// Writes to the alert state whenever a lease is lost, like a ruler that has not noticed it.
async fn use_lost_leases(environment: &SimulationEnvironment, session: &KnownSession) {
    let mut states = session.watch();
    let mut node = None;
    let mut held = BTreeMap::new();
    loop {
        node = session.membership().map(|membership| membership.node).or(node);
        let now = node.map(|node| leases_of(&states.borrow_and_update(), node)).unwrap_or_default();
        for (group, epoch) in std::mem::replace(&mut held, now) {
            if held.get(&group) == Some(&epoch) {
                continue;
            }
            let command = AlertCommand::Change { right: GroupRight { group, epoch }, rules: Vec::new() };
            if session.change_alerts(&command).await.is_ok() {
                let how = format!("{:?}", command.right());
                environment.violations.record("commands under a lost lease are refused", &how);
            }
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the epochs of a ruler's leases by their names.
fn leases_of(state: &ControlState, node: NodeId) -> BTreeMap<String, Epoch> {
    let own = state.leases.iter().filter(|(_, lease)| lease.holder == node);
    own.map(|(name, lease)| (name.clone(), lease.epoch)).collect()
}

/// Receives the series that a ruler stores.
struct ResultStore {
    environment: SimulationEnvironment,
    process: RulerProcess,
}

#[async_trait]
impl Appender for ResultStore {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        let mut accepted = 0;
        for series in request.series {
            accepted += series.samples.len() as u64;
            let labels = series.labels.decode().expect("a rule's labels are a set");
            let evaluations = series.samples.iter().filter(|(_, value)| !is_stale(*value));
            for (eval_ms, _) in evaluations.filter(|_| labels.metric_name() == STATE_METRIC) {
                let rule = labels.get("alertname");
                let evaluated = self.environment.alerts.lock().evaluate(rule, eval_ms.0, self.process);
                if let Err(how) = evaluated {
                    self.environment.violations.record("one ruler evaluates a rule at an evaluation", &how);
                }
            }
        }
        Ok(AppendOutcome { accepted, ..AppendOutcome::default() })
    }
}
