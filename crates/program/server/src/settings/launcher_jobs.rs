//! The job by which a local cluster scrapes its own processes, beside the jobs of the user's configuration file.

use std::path::Path;

use config::ValueSources;
use discovery::Config;

use crate::fatal::FatalError;

/// The job's name. A file that has a job of this name scrapes the cluster in its own way.
pub(crate) const JOB: &str = "norn";

/// Adds the job in `file`, which `norn cluster` wrote.
///
/// # Errors
/// When the file cannot be read.
pub(crate) fn add(config: &mut Config, file: Option<&Path>) -> Result<(), FatalError> {
    let Some(file) = file.filter(|_| config.scrape_configs.iter().all(|job| job.job_name != JOB)) else {
        return Ok(());
    };
    let to_error = |error: &dyn std::fmt::Display| FatalError::usage(format!("{}: {error}", file.display()));
    let text = config::read_text(file).map_err(|error| to_error(&error))?;
    let sources = ValueSources { base_dir: file.parent().unwrap_or(Path::new(".")), variable: &|_| None };
    config.add_scrape_file(&text, sources).map_err(|error| to_error(&error))
}
