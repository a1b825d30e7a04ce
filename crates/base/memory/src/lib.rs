//! Limits the memory of a process: a [`MemoryPool`] for queries and a [`RequestPool`] for incoming requests, which both reserve
//! from the process's [`MemoryAccount`].
//!
//! They only count bytes. Their users reserve before they allocate, and a refusal fails one query or request and no other.

mod account;
mod query;
mod request;

pub use account::{MemoryAccount, MemoryCache, MemoryShortage, MemoryUsage, PriorityReservation};
pub use query::{MemoryError, MemoryPool, MemoryReservation, QueryMemory, ReaderClass, TenantMemory};
pub use request::{GrowingReservation, RequestMemory, RequestMemoryError, RequestPool, RequestPoolUsage};
