//! An `alertmanager.yml` with its templates, read and checked.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use alertmanager::RoutingTree;
use alertmanager::file::{AlertmanagerConfig, AlertmanagerPart};
use alertmanager::receivers::{IntegrationConfig, ReceiverConfig};
use config::{ConfigError, ValueSources};
use http_client::{HttpClientSettings, StreamDialer};
use operator::AlertmanagerResources;
use templates::{EscapeMode, TemplateError, TemplateSet};

/// Why a setup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A file cannot be read.
    #[error("{}: {reason}", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Reason given by the file system.
        reason: std::io::Error,
    },
    /// The configuration is not valid.
    #[error("{}: {reason}", path.display())]
    Config {
        /// Path of the file.
        path: PathBuf,
        /// All of its errors.
        reason: ConfigError,
    },
    /// A pattern of template files is invalid, or a folder cannot be read.
    #[error("templates: {0}")]
    Pattern(#[from] service::files::GlobError),
    /// Templates cannot be used.
    #[error("{}", list(.0))]
    Templates(Vec<TemplateError>),
}

fn list(errors: &[TemplateError]) -> String {
    errors.iter().map(TemplateError::to_string).collect::<Vec<_>>().join("\n  ")
}

/// A validated configuration with its templates and HTTP clients.
#[derive(Debug)]
pub struct NotifierSetup {
    pub(crate) config: AlertmanagerConfig,
    pub(crate) routes: RoutingTree,
    pub(crate) templates: TemplateSet,
    /// The HTTP client settings of each integration, per receiver.
    pub(crate) clients: Vec<Vec<Arc<HttpClientSettings>>>,
    dialer: StreamDialer,
    /// The files that it was read from, the configuration first.
    texts: Vec<String>,
}

impl NotifierSetup {
    /// Reads a configuration and the templates that it names.
    ///
    /// # Errors
    /// [`SetupError`] with all errors of the file, or of the templates.
    pub fn read(path: &Path, variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, SetupError> {
        let read = |path: &Path| {
            config::read_text(path).map_err(|reason| SetupError::Read { path: path.to_owned(), reason })
        };
        let sources = ValueSources { base_dir: path.parent().unwrap_or(Path::new("")), variable };
        let text = read(path)?;
        let config = alertmanager::file::parse(&text, sources)
            .map_err(|reason| SetupError::Config { path: path.to_owned(), reason })?;
        let mut files = Vec::new();
        for pattern in &config.templates {
            for file in service::files::expand(pattern)? {
                files.push((file.display().to_string(), read(&file)?));
            }
        }
        let setup = Self::new(config, &files)?;
        let texts = std::iter::once(text).chain(files.into_iter().map(|(_, text)| text)).collect();
        Ok(Self { texts, ..setup })
    }

    /// Returns whether both were read from files with equal contents.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.texts == other.texts
    }

    /// Creates a setup from a configuration and template files, each with its name.
    ///
    /// # Errors
    /// [`SetupError::Templates`] with the errors of all templates.
    pub fn new(config: AlertmanagerConfig, files: &[(String, String)]) -> Result<Self, SetupError> {
        let mut templates = TemplateSet::with_defaults();
        let added = files.iter().filter_map(|(name, text)| templates.add(name, text).err());
        let mut errors: Vec<TemplateError> = added.collect();
        if errors.is_empty() {
            errors = template_errors(&templates, &config.receivers);
        }
        if !errors.is_empty() {
            return Err(SetupError::Templates(errors));
        }
        Ok(Self::assemble(config, templates, StreamDialer::default()))
    }

    /// Makes the integrations that speak HTTP open their connections with `dialer`, as on a simulated network.
    pub fn with_dialer(self, dialer: StreamDialer) -> Self {
        Self { texts: self.texts, ..Self::assemble(self.config, self.templates, dialer) }
    }

    fn assemble(config: AlertmanagerConfig, templates: TemplateSet, dialer: StreamDialer) -> Self {
        let clients = config.receivers.iter().map(|receiver| {
            receiver
                .integrations
                .iter()
                .map(|integration| HttpClientSettings::dialing(&integration.http, dialer.clone()))
                .collect()
        });
        let routes = RoutingTree::new(&config);
        let clients = clients.collect();
        Self { routes, clients, dialer, templates, config, texts: Vec::new() }
    }

    /// Reads the text of a resource, or returns why it cannot be added to this setup.
    pub(crate) fn read_part(
        &self,
        text: &str,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<AlertmanagerPart, String> {
        let part = self.config.parse_part(text, ValueSources { base_dir: Path::new("/"), variable });
        // Positions are left out: the resource's author has never seen this text.
        let part = part.map_err(|error| match error {
            ConfigError::Syntax { message, .. } => message,
            ConfigError::Invalid(errors) => {
                let errors = errors.iter().map(|failure| format!("{}: {}", failure.path, failure.message));
                errors.collect::<Vec<_>>().join("; ")
            }
        })?;
        match template_errors(&self.templates, &part.receivers).first() {
            Some(failure) => Err(failure.to_string()),
            None => Ok(part),
        }
    }

    /// Returns this setup with the resources that are valid for it. Comments in the shown configuration name the others.
    pub(crate) fn with_resources(
        &self,
        resources: &AlertmanagerResources,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Self {
        let mut problems = resources.problems.clone();
        let mut parts = Vec::new();
        for (name, text) in resources.parts.iter() {
            match self.read_part(text.expose(), variable) {
                Ok(part) => parts.push(part),
                // It was valid for the previous file. The follower checks it again, and logs and counts it.
                Err(reason) => problems.push(format!("AlertmanagerConfig {name} is left out: {reason}")),
            }
        }
        let mut config = self.config.with_parts(parts);
        let breaks_line = |c: char| c.is_control() || c.is_whitespace();
        let comment = |problem: &String| ["# Warning: ", &problem.replace(breaks_line, " "), "\n"].concat();
        config.redacted.insert_str(0, &problems.iter().map(comment).collect::<String>());
        Self::assemble(config, self.templates.clone(), self.dialer.clone())
    }

    /// Returns warnings to log about settings that are accepted but should be changed.
    pub fn warnings(&self) -> &[String] {
        &self.config.warnings
    }
}

fn template_errors(templates: &TemplateSet, receivers: &[ReceiverConfig]) -> Vec<TemplateError> {
    let texts = receivers.iter().flat_map(|receiver| {
        receiver.integrations.iter().flat_map(|integration| texts(&receiver.name, integration))
    });
    texts.filter_map(|(name, text, mode)| templates.check(&name, text, mode).err()).collect()
}

/// Returns the templates of an integration, each with its location and how it is rendered.
fn texts<'a>(receiver: &str, integration: &'a IntegrationConfig) -> Vec<(String, &'a str, EscapeMode)> {
    let kind = integration.kind;
    let location = |(key, text): (&str, &'a str)| {
        let mode = if integration.target.is_html(key) { EscapeMode::Html } else { EscapeMode::Text };
        (format!("{receiver}.{kind}_configs[{}].{key}", integration.index), text, mode)
    };
    integration.target.templates().into_iter().map(location).collect()
}
