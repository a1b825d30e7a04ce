//! A token by which the processes of a local cluster authenticate to one another over HTTP when `--web.config.file` or
//! `norn.access_file` restricts access.

use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::MemberRole;
use http_client::HttpClientSettings;
use service::files::FollowedFiles;

use super::plan::{DIRECTORY, absolute, quoted};
use crate::cli::ClusterFlags;
use crate::client::read_http_config;
use crate::fatal::FatalError;
use crate::web_access;

/// The file of `--web.config.file`, and where the token is.
#[derive(Clone, Debug)]
pub(crate) struct WebAccess {
    /// Absolute path of the file, if there is one.
    pub(super) web_config: Option<PathBuf>,
    /// The directory of the cluster.
    pub(super) directory: PathBuf,
    pub(super) has_tls: bool,
}

impl WebAccess {
    /// Reads the file; `None` if access is open.
    ///
    /// # Errors
    /// One line with what is wrong in it.
    pub(super) fn new(flags: &ClusterFlags, data_dir: &Path) -> Result<Option<Self>, FatalError> {
        let directory = data_dir.join(DIRECTORY);
        let Some(file) = flags.process.web.access.web_config_file() else {
            // The processes report a configuration that cannot be read.
            let config = flags.config_file.as_deref().and_then(|file| crate::settings::read(file).ok());
            let has_tenants = config.is_some_and(|config| config.norn.access_file.is_some());
            return Ok(has_tenants.then_some(Self { web_config: None, directory, has_tls: false }));
        };
        let web_config = absolute(file)?;
        let read = web_access::read(&web_config, &mut FollowedFiles::default());
        let (rules, _) = read.map_err(|reason| FatalError::usage(format!("--web.config.file: {reason}")))?;
        Ok(Some(Self { web_config: Some(web_config), directory, has_tls: rules.tls.is_some() }))
    }

    fn token_file(&self) -> PathBuf {
        self.directory.join("token")
    }

    /// Writes a new token, which only its owner may read.
    pub(super) fn write_token(&self) -> std::io::Result<()> {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(self.token_file())?;
        file.write_all(web_access::new_token()?.as_bytes())
    }

    /// Returns the flags of a process.
    pub(super) fn arguments(&self, role: Option<MemberRole>) -> Vec<String> {
        let mut arguments = Vec::from_iter(
            self.web_config.iter().map(|file| format!("--web.config.file={}", file.display())),
        );
        arguments.push(format!("--web.token-file={}", self.token_file().display()));
        // A querier forwards pushes to ingesters.
        if role == Some(MemberRole::Querier) {
            arguments.push(format!("--http.config.file={}", self.client_file().display()));
        }
        arguments
    }

    /// Returns the path of the HTTP client configuration for calling the processes.
    pub(super) fn client_file(&self) -> PathBuf {
        self.directory.join("http-client.yml")
    }

    /// Returns the text of that configuration. Certificates are made for other names than those of this machine's own addresses.
    pub(super) fn client_config(&self) -> String {
        let token = quoted(&self.token_file().display().to_string());
        let mut text = format!("authorization: {{credentials_file: {token}}}\n");
        if self.has_tls {
            let _ = writeln!(text, "tls_config: {{insecure_skip_verify: true}}");
        }
        text
    }

    /// Returns a client with that configuration.
    pub(super) fn client(&self) -> Result<Arc<HttpClientSettings>, FatalError> {
        Ok(HttpClientSettings::new(&read_http_config(Some(&self.client_file()))?))
    }
}
