//! The ruler against a real control state, scripted queriers and a recording appender.

mod alarms;
mod alerts;
mod catch_up;
mod clock;
mod evaluation;
mod holds;
mod loading;
mod ownership;
mod runs;
mod scraper_wait;
mod support;
