//! Configuration and rule files, as users write them.

mod as_people_have_them;
mod every_key;
mod prometheus_yml;
mod rule_files;
mod surface;
