//! End-to-end tests: the real binary as real processes, spoken to as a user speaks to it.
//!
//! Every wait is for a condition that is polled, and ends early when a process ends; see [`harness::until`]. Processes are
//! killed by the pids this run started; logs are printed when a test fails.

mod harness;

mod alarms;
mod alert_outages;
mod alert_storm;
mod alert_timelines;
mod alertmanager_configs;
mod alertmanager_kills;
mod alertmanagers;
mod alerts;
mod append_rules;
mod aws;
mod bad_input;
mod beside_alertmanager;
mod blocks;
mod browser;
mod clients;
mod closed_doors;
mod cluster;
mod clusters;
mod clusters_tls;
mod compaction;
mod configurations;
mod dashboards;
mod deletes;
mod differential;
mod discovery;
mod doors;
mod downsampling;
mod exemplars;
mod failover;
mod gateways;
mod grafana;
mod histograms;
mod hostile;
mod hung_bucket;
mod import;
mod limits;
mod moving;
mod notifications;
mod oversized;
mod ownership;
mod public_ports;
mod pushdown;
mod pushes;
mod reads;
mod real_programs;
mod refused_pushes;
mod request_memory;
mod reused_results;
mod rule_scope;
mod rules;
mod s3;
mod same_alerts;
mod series_limits;
mod splits;
mod standalone;
mod stored;
mod surface;
mod terminal;
mod thanos;
mod upgrades;
