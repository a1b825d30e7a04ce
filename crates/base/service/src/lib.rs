//! Common parts of every role: supervised workers, readiness, graceful shutdown, metrics, logs, and the HTTP routes of
//! every process.
//!
//! Has no domain types, such as time series. A process has one [`ServiceContext`], cloned into all its parts:
//!
//! 1. [`ServiceContext::new`] registers the process's own metrics;
//! 2. every part that must start before the process is ready takes a [`ReadyGate`] and opens it when started;
//! 3. [`ServiceContext::spawn`] runs workers: a panic or an error makes the process not ready, with that reason;
//! 4. [`ServiceContext::stop`] makes the process not ready, cancels [`ServiceContext::shutdown`], and waits for the workers.

pub mod alarm_inputs;
mod backoff;
mod blocking;
pub mod connection_limit;
pub mod context;
mod declare;
pub mod error;
pub mod files;
pub mod http;
pub mod logs;
pub mod metrics;
mod process;
pub mod readiness;
pub mod spans;
pub mod tcp;
pub mod tls;

pub use alarm_inputs::AlarmInputs;
pub use backoff::Backoff;
pub use blocking::{BlockingLimit, WorkLength, blocking};
pub use context::ServiceContext;
pub use error::{ServiceError, chain};
pub use metrics::MetricsRegistry;
pub use readiness::ReadyGate;
