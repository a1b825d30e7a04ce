//! `--output=arrow` and `--output=parquet`: the server's Arrow stream, as it came or converted.

use std::io::Write;

use sample_table::{ArrowStream, TableError, TableFormat};
use server::fatal::FatalError;

use crate::tools::EarlyStop;

/// Writes the table, and its warnings and infos to standard error. Returns whether it has any row.
pub(super) fn write(
    body: &[u8],
    format: TableFormat,
    url: &str,
    out: &mut dyn Write,
) -> Result<bool, EarlyStop> {
    let failed = |error: TableError| FatalError::from_error(url, &error);
    let Some(stream) = ArrowStream::open(body).map_err(failed)? else {
        let reason = "the server does not answer in Arrow; use --output=csv";
        return Err(FatalError::failed(format!("{url}: {reason}")).into());
    };
    for json in ["warnings", "infos"].into_iter().filter_map(|key| stream.metadata(key)) {
        let notices: Vec<String> = serde_json::from_str(json).unwrap_or_else(|_| vec![json.to_owned()]);
        notices.iter().for_each(|notice| eprintln!("{notice}"));
    }
    match format {
        TableFormat::Arrow => out.write_all(body)?,
        TableFormat::Parquet => out.write_all(&stream.to_parquet().map_err(failed)?)?,
    }
    Ok(!stream.is_empty())
}
