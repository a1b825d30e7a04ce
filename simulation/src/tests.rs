//! Tests of what takes minutes, such as an alarm. They run the real roles with their real delays, in virtual time.
//!
//! A script decides what fails, not a seed. `scripted_cluster` runs the machines, `roles` has their processes, and `outside` what
//! they scrape and notify.

mod alarms;
mod late_input;
mod outside;
mod roles;
mod scripted_cluster;
