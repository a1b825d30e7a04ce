//! `norn key`: makes a cluster key.

use std::path::Path;

use config::ValueSources;
use config::discovery::KubernetesServer;
use discovery::kubernetes::make_secret;
use server::access;
use server::fatal::FatalError;

use crate::cli::KeyFlags;

/// The entry of the Secret that holds the key.
const ENTRY: &str = "key";

/// Runs `norn key`.
///
/// # Errors
/// One line, when the key cannot be stored.
pub(crate) fn run(flags: &KeyFlags) -> Result<(), FatalError> {
    let key = access::new_key().map_err(|error| FatalError::failed(error.to_string()))?;
    let Some(name) = &flags.secret else {
        println!("{key}");
        return Ok(());
    };
    let variable = |name: &str| std::env::var(name).ok();
    let server = KubernetesServer::own(ValueSources { base_dir: Path::new("."), variable: &variable });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))?;
    let made = runtime.block_on(make_secret(&server, name, ENTRY, &key));
    match made.map_err(|reason| FatalError::failed(format!("secret {name:?}: {reason}")))? {
        true => println!("created secret {name:?}"),
        false => println!("secret {name:?} already exists: left unchanged"),
    }
    Ok(())
}
