//! The pools that limit the memory of a process: a [`MemoryPool`] for queries, and a [`RequestPool`] for incoming requests.
//!
//! Both only count bytes. Their users reserve before they allocate, and a refusal fails one query or request and no other.

mod query;
mod request;

pub use query::{MemoryError, MemoryPool, MemoryReservation, QueryMemory, TenantMemory};
pub use request::{GrowingReservation, RequestMemory, RequestMemoryError, RequestPool, RequestPoolUsage};
