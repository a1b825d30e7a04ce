//! Chooses the directory for the temporary files of an import. The image has no `/tmp`.

use std::path::Path;

use server::fatal::FatalError;

/// Makes the data directory, or else the working directory, the place of temporary files if the system has none.
///
/// # Errors
/// One line, when `TMPDIR` is set and cannot be written, or no directory can.
pub(super) fn choose(data_dir: Option<&Path>) -> Result<(), FatalError> {
    let usual = std::env::temp_dir();
    let Err(error) = tempfile::tempfile_in(&usual) else { return Ok(()) };
    let mut others =
        data_dir.into_iter().chain([Path::new(".")]).filter(|_| std::env::var_os("TMPDIR").is_none());
    let Some(dir) = others.find(|dir| tempfile::tempfile_in(dir).is_ok()) else {
        let advice = "set TMPDIR to a directory with room for three times the largest block";
        return Err(FatalError::usage(format!("temporary files in {}: {error}: {advice}", usual.display())));
    };
    println!("temporary files go to {}; TMPDIR chooses another directory", dir.display());
    tempfile::env::override_temp_dir(dir).expect("a process imports once");
    Ok(())
}
