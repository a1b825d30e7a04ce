//! `norn cluster`: a local cluster of separate processes of this executable, for trying out what happens when one dies.
//!
//! 1. [`plan`] decides names, ports, directories and configuration files: a pure function of the flags.
//! 2. Every port is checked, and the plan is written as `<data dir>/cluster/<name>/norn.yml`, with a cluster key beside unless one is given.
//! 3. Each process is started with its log in a file; [`table`] prints the processes with their addresses.
//! 4. The launcher polls `/-/ready` of all, and with `--clusters` waits for a sample of each; if a process exits before that, the start fails.
//! 5. Afterwards it only watches: one line for each process that ends, nothing is restarted. SIGHUP is forwarded to all of them.
//! 6. SIGINT or SIGTERM stops all, readers and writers before ingesters; a process that does not stop in time is killed. A
//!    process that the user restarted with the printed command ([`restarted`]) gets the same signals.
//!
//! Children die with the launcher, also by `kill -9`: each asks the kernel for SIGKILL when its parent thread ends, which
//! is why everything here runs on the main thread.

mod auth;
mod children;
mod plan;
mod ready;
mod restarted;
mod table;

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::NornConfig;
use http_client::HttpClientSettings;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use tokio::signal::unix::{Signal as UnixSignal, SignalKind, signal};
use tracing::warn;

use crate::cli::ClusterFlags;
use crate::data_dir::DataDir;
use crate::fatal::FatalError;
use crate::features::FeatureFlags;
use crate::signals::StopSignals;
use crate::{access, listen, settings};
use auth::WebAccess;
use children::{ChildProcesses, EndedChild};
use plan::{ClusterPlan, PlannedProcess};
use restarted::RestartedProcesses;

/// How long one stage of the stop may take before its processes are killed; longer than a process gives itself.
const STAGE_DEADLINE: Duration = Duration::from_secs(15);
/// How often the launcher prints which processes it is waiting for.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Runs a local cluster until SIGINT or SIGTERM, or until its last process ended.
///
/// # Errors
/// One line, when the cluster cannot start.
pub(crate) fn run(flags: &ClusterFlags) -> Result<(), FatalError> {
    service::logs::init(flags.process.logs.level.as_str(), flags.process.logs.format.as_str())
        .map_err(FatalError::usage)?;
    FeatureFlags::new(&flags.process.features).report();
    let mut flags = flags.clone();
    if let Some(file) = &flags.config_file {
        let mut norn = settings::read(file)?.norn;
        let alertmanager = &mut flags.process.alerts.alertmanager_file;
        *alertmanager = alertmanager.take().or(norn.alertmanager_file.take());
        let tls = norn.cluster.tls.take();
        access::open(&norn)?;
        flags.key_file = norn.cluster.key_file.take().as_deref().map(plan::absolute).transpose()?;
        let rest = NornConfig {
            limits: None,
            ha_pairs: None,
            rules: Default::default(),
            access_file: None,
            usage: None,
            dropped_series: None,
            blocked_queries: None,
            push_relabel: None,
            global: Default::default(),
            ..norn
        };
        if tls.is_some() || rest != NornConfig::default() {
            warn!(
                "norn cluster ignores keys of the section norn in {}: it reads only global, limits, ha_pairs, rules, access_file, usage, blocked_queries, dropped_series, push_relabel_configs, cluster.key_file and the Alertmanager's file",
                file.display()
            );
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime
        .map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))?
        .block_on(launch(&flags))
}

/// Makes this process end when the launcher does.
///
/// # Errors
/// When the launcher has ended already.
pub(crate) fn die_with_parent(launcher: u32) -> Result<(), FatalError> {
    let result = set_parent_process_death_signal(Some(Signal::KILL));
    result.map_err(|error| FatalError::failed(format!("cannot watch the launcher: {error}")))?;
    if getppid().map(Pid::as_raw_nonzero).map(|pid| pid.get().unsigned_abs()) != Some(launcher) {
        return Err(FatalError::failed(format!("the launcher (pid {launcher}) has ended")));
    }
    Ok(())
}

async fn launch(flags: &ClusterFlags) -> Result<(), FatalError> {
    let began = Instant::now();
    let to_error = |error: io::Error| FatalError::failed(format!("signals: {error}"));
    let mut signals = StopSignals::listen().map_err(to_error)?;
    let mut hangups = signal(SignalKind::hangup()).map_err(to_error)?;
    fs::create_dir_all(&flags.data_dir).map_err(|error| cannot_write(&flags.data_dir, &error))?;
    let data_dir = flags.data_dir.canonicalize();
    let data_dir = data_dir.map_err(|error| cannot_write(&flags.data_dir, &error))?;
    let _held = DataDir::open(&data_dir.join(plan::DIRECTORY))?;
    let auth = WebAccess::new(flags, &data_dir)?;
    let plan = match flags.clusters {
        Some(count) => ClusterPlan::for_clusters(flags, count, &data_dir)?,
        None => ClusterPlan::new(flags, &data_dir, auth.as_ref())?,
    };
    for (address, setting) in plan.addresses() {
        listen::wait_until_free(address, setting).await?;
    }
    keep_ports(flags.base_port, &data_dir)?;
    write(&plan)?;
    if flags.key_file.is_none() {
        let key = data_dir.join(plan::DIRECTORY).join(plan::KEY);
        access::make(&key).map_err(|error| cannot_write(&key, &error))?;
    }
    let client = match &auth {
        Some(auth) => {
            auth.write_token().map_err(|error| cannot_write(&data_dir, &error))?;
            auth.client()?
        }
        None => Arc::default(),
    };
    let mut children = ChildProcesses::default();
    for node in &plan.nodes {
        children.start(node)?;
    }
    table::print(&plan, &children);
    tokio::select! {
        started = start(&plan, &client, &mut children) => started?,
        signal = signals.next() => {
            println!("{signal}: stopping");
            stop(&plan, &mut children, &mut signals).await;
            return Ok(());
        }
    }
    table::print_ready(&plan, began.elapsed());
    if let ClusterEnd::Stopped = watch(&plan, &mut children, &mut signals, &mut hangups).await {
        stop(&plan, &mut children, &mut signals).await;
    }
    Ok(())
}

/// Keeps the base port of a cluster's first start, so that its processes find one another at the same addresses.
fn keep_ports(base_port: u16, data_dir: &Path) -> Result<(), FatalError> {
    let file = data_dir.join(plan::DIRECTORY).join("base-port");
    match fs::read_to_string(&file) {
        Ok(kept) if kept.trim() == base_port.to_string() => Ok(()),
        Ok(kept) if !kept.is_empty() => Err(FatalError::usage(format!(
            "the cluster in {} was started with --cluster.base-port {}: give the same one, or choose another --data.dir",
            data_dir.display(),
            kept.trim()
        ))),
        // A launcher that was killed here leaves an empty file.
        _ => fs::write(&file, base_port.to_string()).map_err(|error| cannot_write(&file, &error)),
    }
}

/// Writes the directories and configuration files of all nodes.
fn write(plan: &ClusterPlan) -> Result<(), FatalError> {
    for node in &plan.nodes {
        fs::create_dir_all(&node.directory).map_err(|error| cannot_write(&node.directory, &error))?;
    }
    for (path, text) in plan.files() {
        fs::write(&path, text).map_err(|error| cannot_write(&path, &error))?;
    }
    Ok(())
}

fn cannot_write(path: &Path, error: &io::Error) -> FatalError {
    FatalError::usage(format!("{}: {error}: make it writable or choose another --data.dir", path.display()))
}

/// Waits until every process is ready, and fails when one ends before.
async fn start(
    plan: &ClusterPlan,
    client: &Arc<HttpClientSettings>,
    children: &mut ChildProcesses,
) -> Result<(), FatalError> {
    let all_ready = async {
        let mut reported = Instant::now();
        loop {
            let waiting = ready::not_ready(plan, client).await;
            let Some((name, _)) = waiting.first() else {
                return ready::first_samples(plan, client).await;
            };
            if reported.elapsed() >= PROGRESS_INTERVAL {
                println!("waiting for {} of {}, such as {name}", waiting.len(), plan.nodes.len());
                for reason in ready::list_reasons(&waiting) {
                    println!("  {reason}");
                }
                reported = Instant::now();
            }
            tokio::time::sleep(ready::PAUSE).await;
        }
    };
    tokio::select! {
        () = all_ready => Ok(()),
        ended = children.next_ended() => {
            let Some(EndedChild { name, pid, how, log, .. }) = ended else { return Ok(()) };
            let last = ready::last_line(&log);
            Err(FatalError::failed(format!("{name} (pid {pid}) {how} before it was ready: {last} (log: {})", log.display())))
        }
    }
}

/// How a cluster ended.
enum ClusterEnd {
    /// A signal arrived: the remaining processes must be stopped.
    Stopped,
    /// All processes have ended. The launcher does not manage processes that the user restarts from now on.
    Ended,
}

/// Reports each process that ends, until a signal comes or none is left.
async fn watch(
    plan: &ClusterPlan,
    children: &mut ChildProcesses,
    signals: &mut StopSignals,
    hangups: &mut UnixSignal,
) -> ClusterEnd {
    loop {
        tokio::select! {
            Some(()) = hangups.recv() => {
                println!("SIGHUP: reloading the configuration of all processes");
                children.signal(&plan.names(), Signal::HUP);
                RestartedProcesses::find(&plan.nodes, &children.pids()).signal(Signal::HUP);
            }
            signal = signals.next() => {
                println!("{signal}: stopping");
                return ClusterEnd::Stopped;
            }
            ended = children.next_ended() => match ended {
                None if RestartedProcesses::find(&plan.nodes, &[]).is_empty() => {
                    println!("all processes have exited");
                    return ClusterEnd::Ended;
                }
                None => {
                    println!("all processes were restarted manually; Ctrl-C stops them");
                    println!("{}: stopping", signals.next().await);
                    return ClusterEnd::Stopped;
                }
                Some(ended) => {
                    let again = table::again(plan, &ended.name);
                    println!("{} (pid {}) {}; the others keep running. Start it again: {again}", ended.name, ended.pid, ended.how);
                }
            },
        }
    }
}

/// Stops all processes, stage by stage; a second signal kills what is left.
async fn stop(plan: &ClusterPlan, children: &mut ChildProcesses, signals: &mut StopSignals) {
    for stage in plan.stop_stages() {
        let nodes = plan.nodes.iter().filter(|node: &&PlannedProcess| stage.contains(&node.name));
        let restarted = RestartedProcesses::find(nodes, &children.pids());
        children.signal(&stage, Signal::TERM);
        restarted.signal(Signal::TERM);
        let ended = async {
            while children.any_running(&stage) {
                children.next_ended().await;
            }
            restarted.ended().await;
        };
        let in_time = tokio::select! {
            done = tokio::time::timeout(STAGE_DEADLINE, ended) => done.is_ok(),
            _ = signals.next() => false,
        };
        if !in_time {
            for name in stage.iter().filter(|name| children.is_running(name)) {
                println!("{name} did not stop in time and is killed");
            }
            children.signal(&stage, Signal::KILL);
            restarted.signal(Signal::KILL);
            while children.any_running(&stage) {
                children.next_ended().await;
            }
        }
    }
    println!("stopped");
}
