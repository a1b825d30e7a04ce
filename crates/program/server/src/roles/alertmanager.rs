//! The built-in Alertmanager of this process.

use std::sync::Arc;

use cluster::MemberRole;
use notifier::{ClusterStore, NotifierConfig, NotifierRole, NotifierSetup};
use operator::OperatorFollower;
use service::ServiceContext;

use super::{BuiltRole, RoleBuilder, StartRole};
use crate::fatal::FatalError;
use crate::settings::ProcessMode;

/// The notifier with its store.
struct AlertmanagerRole {
    context: ServiceContext,
    store: Arc<ClusterStore>,
    notifier: Arc<NotifierRole>,
}

impl StartRole for AlertmanagerRole {
    fn start(&self) {
        self.store.start(&self.context);
        self.notifier.start();
    }
}

pub(super) async fn build(builder: &RoleBuilder<'_>) -> Result<BuiltRole, FatalError> {
    let settings = builder.settings;
    let file = settings.alertmanager_file().ok_or_else(|| {
        FatalError::usage("norn.alertmanager.config_file is missing: name an alertmanager.yml, or give --alertmanager.config-file")
    })?;
    let setup = NotifierSetup::read(file, &|name| std::env::var(name).ok());
    let setup = setup.map_err(|error| FatalError::usage(format!("--alertmanager.config-file: {error}")))?;
    let session = match settings.mode {
        ProcessMode::Standalone => builder.lent_session(),
        ProcessMode::Role(_) => builder.session(builder.session_config(MemberRole::Alertmanager)),
    };
    let config = NotifierConfig {
        external_url: external_url(&settings.external_url, &builder.process.http_address),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        tenants: builder.process.admission.tenants(),
        memory: Some(Arc::clone(&builder.process.memory)),
    };
    let store = ClusterStore::new(
        Arc::clone(&session),
        settings.config.global.external_labels.clone(),
        config.external_url.clone(),
    );
    let notifier = Arc::new(NotifierRole::new(config, builder.context, store.clone(), setup));
    let operator = settings.config.norn.operator.as_ref();
    if let Some(operator) = operator.filter(|operator| operator.alertmanager_configs.objects.is_some()) {
        let operator = OperatorFollower::new(operator.clone(), builder.clusters())
            .with_tenants(builder.process.admission.tenants())
            .with_alarms(session);
        notifier.follow_resources(operator, |name| std::env::var(name).ok()).await;
    }
    builder.reloaded().notifier = Some(Arc::clone(&notifier));
    let http = match settings.mode {
        ProcessMode::Standalone => notifier.http_routes(),
        ProcessMode::Role(_) => notifier.http_routes().merge(notifier.retired_routes()),
    };
    let role = AlertmanagerRole { context: builder.context.clone(), store, notifier };
    Ok(BuiltRole { http, grpc: None, clusters: None, role: Box::new(role), ingester: None })
}

/// Returns the base URL of links in notifications. If only a path is configured, it is joined to this process's address.
fn external_url(configured: &str, address: &str) -> String {
    if configured.contains("://") { configured.to_owned() } else { format!("http://{address}{configured}") }
}
