//! Parses the selectors of `norn.dropped_series`.

use discovery::Config;
use drops::DropList;

use crate::fatal::FatalError;

/// Returns the list of a configuration.
///
/// # Errors
/// One line with the key of the first invalid entry.
pub(crate) fn parse(config: &Config) -> Result<DropList, FatalError> {
    let mut entries = Vec::new();
    for (index, entry) in config.norn.dropped_series.iter().flatten().enumerate() {
        let parsed = api::parse_drop_entry(&entry.selector, &entry.reason, entry.is_preview);
        entries.push(
            parsed
                .map_err(|error| FatalError::usage(format!("{}[{index}].match: {error}", drops::SETTING)))?,
        );
    }
    Ok(DropList::new(entries, config.global.external_labels.clone()))
}
