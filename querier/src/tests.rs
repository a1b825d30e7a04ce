//! The querier, against ingesters and gateways.

mod change_requests;
mod deletes;
mod fan_out;
mod hub;
mod replicas;
mod reused_results;
mod splits;
mod startup;
mod support;
