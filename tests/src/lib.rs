//! What whole-system tests and tests of roles share; imported only as a development dependency.
//!
//! [`harness`] starts processes and clusters, hands out ports and seeds random numbers.
//! [`s3`] is an S3 server within the test's process, with faults that a test switches on; [`control`] a control group of
//! one; [`kube_api`] a Kubernetes API server; [`signed`] verifies AWS signatures; [`pki`] makes certificates; [`history`] judges what readers saw by what writers were told. The checks on the source tree are integration tests of
//! this package (`tests/layering.rs`).

pub mod control;
pub mod harness;
pub mod history;
pub mod kube_api;
pub mod pki;
pub mod s3;
pub mod signed;
