//! The parts of the fleet by name, and the catalogue of what can happen to them.

use std::fmt;

/// The roles of a cluster's processes.
pub(crate) const ROLES: [&str; 6] = ["ingester", "querier", "gateway", "compactor", "ruler", "alertmanager"];
/// The HA pair that writes to both clusters.
pub(crate) const PROMETHEUS_PAIR: [&str; 2] = ["prometheus-0", "prometheus-1"];
/// MinIO, which both clusters use.
pub(crate) const BUCKET: &str = "bucket";

/// One of the two clusters. `eu` has the built-in Alertmanager, `us` an external one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Site {
    Eu,
    Us,
}

/// What a fault acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Processes(Vec<String>),
    /// A querier's way to its ingesters. The querier restarts behind the fault, so it does not know its cluster.
    IngesterLink(String),
    /// The connections from this cluster to the other one.
    Remote(Site),
    /// The connections from this cluster to the bucket.
    BucketLink(Site),
    /// The receiver that gets hundreds of groups during its fault.
    Chat(Site),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Fails at once: SIGKILL, closed connections, or status 500.
    Break,
    /// Does not answer: SIGSTOP, or connections on which nothing arrives.
    Freeze,
    /// SIGKILL, after which the processes start one by one, in a drawn order.
    Restart,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// As in `NORN_FLEET_FAULTS`, such as `kill:eu/ruler-0`.
    pub(crate) name: String,
    pub(crate) action: Action,
    pub(crate) part: Part,
}

impl Site {
    pub(crate) const BOTH: [Self; 2] = [Self::Eu, Self::Us];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Eu => "eu",
            Self::Us => "us",
        }
    }

    pub(crate) fn other(self) -> Self {
        match self {
            Self::Eu => Self::Us,
            Self::Us => Self::Eu,
        }
    }

    /// Returns a factor in the cluster's values, by which a sum shows which clusters were read.
    pub(crate) fn weight(self) -> f64 {
        match self {
            Self::Eu => 1.0,
            Self::Us => 10.0,
        }
    }

    pub(crate) fn total_weight() -> f64 {
        Self::BOTH.map(Self::weight).iter().sum()
    }

    /// Returns whether the processes of a role are Norn's.
    pub(crate) fn runs_norn_as(self, role: &str) -> bool {
        (self, role) != (Self::Us, "alertmanager")
    }

    /// Returns the names of a role's processes.
    pub(crate) fn processes(self, role: &str) -> Vec<String> {
        let count = match role {
            "ingester" => 3,
            "querier" | "ruler" | "alertmanager" if self.runs_norn_as(role) => 2,
            _ => 1,
        };
        (0..count).map(|index| format!("{self}/{role}-{index}")).collect()
    }
}

impl fmt::Display for Site {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl Fault {
    pub(crate) fn processes(&self) -> &[String] {
        match &self.part {
            Part::Processes(names) => names,
            Part::IngesterLink(querier) => std::slice::from_ref(querier),
            _ => &[],
        }
    }

    /// Returns whether both faults can be injected at once.
    pub(crate) fn goes_with(&self, other: &Self) -> bool {
        let overlaps = self.processes().iter().any(|name| other.processes().contains(name));
        // Without any Prometheus, alerts would rightly resolve.
        let stops_samples = [self, other].iter().all(|fault| fault.name.contains(":prometheus-"));
        self.part != other.part && !overlaps && !stops_samples
    }
}

/// Returns every fault. A schedule's seed picks from this order.
pub(crate) fn catalogue() -> Vec<Fault> {
    let alone = |name: &str| (name.to_owned(), Part::Processes(vec![name.to_owned()]));
    let mut parts = vec![alone(BUCKET)];
    parts.extend(PROMETHEUS_PAIR.map(alone));
    let mut restarts = Vec::new();
    for site in Site::BOTH {
        let mut all = Vec::new();
        for role in ROLES {
            let names = site.processes(role);
            parts.extend(names.iter().map(|name| alone(name)));
            if names.len() > 1 {
                parts.push((format!("{site}/{role}s"), Part::Processes(names.clone())));
            }
            if site.runs_norn_as(role) {
                all.extend(names);
            }
        }
        restarts.push(Fault {
            name: format!("restart:{site}/all"),
            action: Action::Restart,
            part: Part::Processes(all.clone()),
        });
        for querier in site.processes("querier") {
            parts.push((format!("{querier}/ingesters"), Part::IngesterLink(querier)));
        }
        parts.extend([
            (format!("{site}/majority"), Part::Processes(site.processes("ingester")[..2].to_vec())),
            (format!("{site}/all"), Part::Processes(all)),
            (format!("{site}/remote"), Part::Remote(site)),
            (format!("{site}/bucket"), Part::BucketLink(site)),
            (format!("{site}/chat"), Part::Chat(site)),
        ]);
    }
    let faults = parts.into_iter().flat_map(|(name, part)| {
        let verb = if matches!(part, Part::Processes(_)) { "kill" } else { "cut" };
        [(verb, Action::Break), ("freeze", Action::Freeze)].map(|(verb, action)| Fault {
            name: format!("{verb}:{name}"),
            action,
            part: part.clone(),
        })
    });
    // An Alertmanager that wakes up finds its alerts expired and resolves them, whoever sent them.
    faults.filter(|fault| fault.name != "freeze:us/alertmanager-0").chain(restarts).collect()
}
