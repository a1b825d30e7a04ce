//! The scraper: discovers targets, scrapes those it owns, and appends their samples.
//!
//! Stateless: every scraper discovers all targets. Each target belongs to exactly one of the scrapers that have
//! discovered its job (`job_reports`), by a rendezvous hash of its `placement` within its zone. If a target is still
//! scraped by nobody, an alarm is raised (`unscraped`).
//!
//! Who owns what, and in which module or folder:
//!
//! ```text
//! Scraper                   role
//! ├─ TargetList             target_list    all discovered targets, published by the worker in `discovery`
//! ├─ LoopReconciler         reconciler     a worker that starts and ends the loops
//! │  ├─ TargetOwners        ownership      which scraper has each target
//! │  └─ TargetLoop          target_loop    one task for each owned target, with its TargetClient
//! │     │                   collect        converts a response to samples
//! │     │                   endings        ends the series that no loop writes any more
//! │     └─ SeriesCache      series_cache   the series of earlier scrapes
//! ├─ StatusBoard            status         the TargetStatus of each owned target, for the gRPC services
//! └─ ScraperShared          role           what all loops share
//!    ├─ HeldScrapes         held_scrapes   scrapes that wait until the membership is certain
//!    └─ WriteBuffer         write_buffer   a queue for each shard, in front of the ShardWriter
//! ```
//!
//! Life cycle of a target:
//! 1. `discovery` follows the jobs and discovered targets; `target_list` builds the list of targets, relabelled
//!    (`populate`).
//! 2. The `reconciler` compares the targets owned by this process (`ownership`, `owners`) with those being scraped, and starts
//!    and ends loops, so that no scrape is missed (`hand_over`). While the membership has lapsed, their scrapes are held (`held_scrapes`), and when it ends they pause.
//! 3. A loop (`target_loop`) requests the metrics once per interval (`fetch`), converts them to samples (`collect`,
//!    `reading`) with the state of earlier scrapes (`series_cache`, `families`), and pushes them to the `write_buffer`,
//!    which appends them in order, together with those of other targets, and waits during elections within limits.
//!    Rulers ask how far that has come (`progress`).
//! 4. Series that disappear get a staleness marker; so do all series of a target that fails. Those of a removed target
//!    wait for a successor, and a scraper that takes a target over ends what vanished meanwhile (`endings`, `waiting_series`,
//!    `removed_targets`).
//!
//! Not here: the formats and relabeling (`scrape`), where samples go (`writer`), how targets are found (the crate
//! `discovery`) and asked (`http_client`).

mod check;
mod collect;
mod config_types;
mod discovery;
mod endings;
mod error;
mod held_scrapes;
mod metrics;
mod ownership;
mod reconciler;
mod role;
mod series_cache;
mod status;
mod target;
mod target_list;
mod target_loop;
mod write_buffer;

pub use check::{CheckedTarget, check_discovery};
pub use config_types::ScraperConfig;
pub use error::ScraperError;
pub use role::Scraper;
