//! Messages between processes: generated code, conversions to and from the model, and the error table.
//!
//! Wire types are used only here and in the roles: no library crate has them in its public API.

pub mod append;
mod codec;
pub mod connect;
pub mod convert;
pub mod credentials;
pub mod error;
pub mod foreign;
pub mod frame;
pub mod guard;
pub mod key;
mod link;
pub mod lists;
pub mod pack;
pub mod relay;
mod rights;
pub mod selectors;
pub mod timers;
pub mod tls;
mod traced;
pub mod weight;

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// Remote write 1.0 and remote read.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod prometheus {
    include!(concat!(env!("OUT_DIR"), "/prometheus.rs"));
}

/// Protocols of Thanos's components.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod thanos {
    include!(concat!(env!("OUT_DIR"), "/thanos.rs"));
    pub mod info {
        include!(concat!(env!("OUT_DIR"), "/thanos.info.rs"));
    }
}

macro_rules! package {
    ($(#[$doc:meta])* $name:ident, $path:literal) => {
        $(#[$doc])*
        #[allow(missing_docs, clippy::all, reason = "generated")]
        pub mod $name {
            include!(concat!(env!("OUT_DIR"), "/", $path, ".rs"));
        }
    };
}

package!(
    /// Raft between replicas.
    raft,
    "norn.raft.v1"
);
package!(
    /// The control group.
    control,
    "norn.control.v1"
);
package!(
    /// State of alerting rules.
    alerts,
    "norn.alerts.v1"
);
package!(
    /// State of the notifiers.
    notifications,
    "norn.notifications.v1"
);
package!(
    /// Appending samples to shards.
    ingest,
    "norn.ingest.v1"
);
package!(
    /// Reading samples, labels and metadata.
    store,
    "norn.store.v1"
);
package!(
    /// PromQL for other roles.
    query,
    "norn.query.v1"
);
package!(
    /// Status of scrape targets.
    scrape,
    "norn.scrape.v1"
);
package!(
    /// Status of rule groups.
    rules,
    "norn.rules.v1"
);

/// Packages that refer to messages of one another, in the paths that the generated code expects.
mod packages {
    pub(crate) mod backfill {
        #[allow(missing_docs, clippy::all, reason = "generated")]
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/norn.backfill.v1.rs"));
        }
    }
    pub(crate) mod clusters {
        #[allow(missing_docs, clippy::all, reason = "generated")]
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/norn.clusters.v1.rs"));
        }
    }
    pub(crate) mod query {
        pub(crate) use crate::query as v1;
    }
    pub(crate) mod store {
        pub(crate) use crate::store as v1;
    }
}
/// The history of recording rules.
pub use packages::backfill::v1 as backfill;
/// Queries over many clusters.
pub use packages::clusters::v1 as clusters;

pub use link::certificate_names;
