//! Alerts: how an alerting rule turns its query's result into alerts, and the book in which the cluster stores them.
//!
//! 1. [`RuleMemory`] is one rule's alerts. [`RuleMemory::evaluate`] takes the result of the query at one slot; the other methods
//!    say what follows from it: the change for the book, the series to store, the notices to send.
//! 2. An [`AlertBookState`] holds the alerts of all groups. It is a function of the [`BookCommand`]s applied to it, which the
//!    control group replicates. A group has an epoch, and a command under an older one is refused.
//! 3. An [`Alarm`] is an alert about Norn itself, which has no rule and is not in the book.
//!
//! Invariants: a rule that takes its alerts from the book continues as the one that wrote them would have; the book is never
//! larger than its limits; equal books have equal snapshots. No I/O, no clock: times come with the calls, in ms since 1970. The
//! bytes are specified in `docs/formats/alert-book.md`.

mod alarm;
mod alert;
mod book;
mod command;
mod gap;
mod rule;

pub use alarm::Alarm;
pub use alert::{AlertAnnotations, AlertStage, AlertState, RuleAlert};
pub use book::{AlertBookState, BookError, GroupBook, RuleBook};
pub use command::{BookCommand, BookFormatError, COMMAND_BYTES_MAX, GroupRight, RuleChange, RuleId, VERSION};
pub use rule::{AlertNotice, AlertTimes, FoundAlert, RuleError, RuleMemory, RuleTerms};
