//! The Parquet file of an export. It gets its name when it is complete.

use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use model::LabelSet;
use sample_table::{TableFormat, TableLayout, TableMetadata, TableRow, TableWriter};
use server::fatal::FatalError;
use tempfile::NamedTempFile;

use crate::tools::EarlyStop;

/// The file while it is written. Blocking.
pub(super) struct TableFile {
    path: PathBuf,
    file: NamedTempFile,
    writer: TableWriter,
}

impl TableFile {
    pub(super) fn create(path: &Path, layout: TableLayout) -> Result<Self, EarlyStop> {
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let file =
            tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o666)).tempfile_in(dir);
        let file = file.map_err(|error| cannot_write(path, &error))?;
        let writer = TableWriter::new(layout, TableFormat::Parquet, TableMetadata::new())?;
        Ok(Self { path: path.to_owned(), file, writer })
    }

    /// Appends rows of one series.
    pub(super) fn append(&mut self, labels: &LabelSet, rows: &[TableRow]) -> Result<(), EarlyStop> {
        for row in rows {
            self.writer.push(labels, row)?;
        }
        self.file.write_all(&self.writer.take_bytes()).map_err(|error| cannot_write(&self.path, &error))
    }

    pub(super) fn finish(self) -> Result<(), EarlyStop> {
        let Self { path, mut file, writer } = self;
        file.write_all(&writer.finish()?).map_err(|error| cannot_write(&path, &error))?;
        file.as_file().sync_all().map_err(|error| cannot_write(&path, &error))?;
        file.persist(&path).map(drop).map_err(|error| cannot_write(&path, &error.error))
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> EarlyStop {
    FatalError::usage(format!("cannot write {}: {error}", path.display())).into()
}
