//! Real scrapers against real HTTP targets and a fake ingester, in one process.
//!
//! This is a program of its own because `hostile` checks the peak memory of the process, to which unit tests would add.

mod histograms;
mod hostile;
mod ownership;
mod scraping;
mod sockets;
mod support;
