//! The ruler of this process.

use std::sync::Arc;
use std::time::Duration;

use ::ruler::{
    AlertSettings, AlertmanagerAccess, RuleSources, RuleSyntax, RulerAppenders, RulerConfig, RulerRole,
};
use alerts::AlertTimes;
use cluster::MemberRole;
use discovery::Config;
use operator::OperatorFollower;
use route_table::RouteTable;

use super::{BuiltRole, RoleBuilder};
use crate::fatal::FatalError;
use crate::settings::ProcessSettings;

pub(super) async fn build(builder: &RoleBuilder<'_>) -> Result<BuiltRole, FatalError> {
    let settings = builder.settings;
    let session = builder.session(builder.session_config(MemberRole::Ruler));
    let writer = builder.writer(&session);
    let operator = settings.config.norn.operator.as_ref().filter(|config| config.rules.objects.is_some());
    let operator = operator.map(|config| {
        OperatorFollower::new(config.clone(), builder.clusters())
            .with_tenants(builder.process.admission.tenants())
    });
    // The groups in a bucket that is only read are another cluster's, and their alerts would have its labels.
    let includes_uploads = !settings.bucket.is_read_only;
    let sources = RuleSources { operator, includes_uploads, tenants: builder.process.admission.tenants() };
    let config = with_file(&by_flags(settings), &settings.config);
    builder.expect_receivers(&session);
    let appenders = RulerAppenders { current: writer.clone(), late: writer };
    let alertmanagers = AlertmanagerAccess { clusters: builder.clusters(), ..AlertmanagerAccess::default() };
    let memory = storage::MemoryPool::within(u64::MAX, &builder.process.memory);
    let ruler =
        RulerRole::build(config, builder.context, session, appenders, alertmanagers, sources, memory).await;
    let ruler =
        Arc::new(ruler.map_err(|error| FatalError::usage(format!("rules: {}", service::chain(&error))))?);
    builder.reloaded().ruler = Some(Arc::clone(&ruler));
    Ok(BuiltRole {
        http: RouteTable::default(),
        grpc: ruler.grpc_routes(),
        clusters: None,
        role: Box::new(ruler),
        ingester: None,
    })
}

/// Returns the ruler's settings from the flags.
pub(crate) fn by_flags(settings: &ProcessSettings) -> RulerConfig {
    let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let flags = &settings.alerts;
    let times = AlertTimes {
        lookback_ms: ms(settings.query.lookback),
        outage_tolerance_ms: ms(flags.outage_tolerance),
        grace_ms: ms(flags.grace_period),
        resend_delay_ms: ms(flags.resend_delay),
    };
    let external_url = settings.external_url.clone();
    let external_labels = settings.config.global.external_labels.clone();
    let defaults = RulerConfig::default();
    RulerConfig {
        syntax: RuleSyntax { parser: settings.features.parser(), ..RuleSyntax::default() },
        query_timeout: settings.query.timeout,
        catch_up_max_age: flags.catch_up_max_age.unwrap_or(defaults.catch_up_max_age),
        alerts: AlertSettings { times, queue_capacity: flags.queue_capacity, external_url, external_labels },
        ..defaults
    }
}

/// Adds the ruler's settings from a configuration file.
pub(crate) fn with_file(by_flags: &RulerConfig, config: &Config) -> RulerConfig {
    RulerConfig {
        rule_files: config.rule_files.clone(),
        evaluation_interval: Duration::from_millis(config.global.evaluation_interval_ms),
        query_offset: Duration::from_millis(config.global.rule_query_offset_ms),
        alerting: config.alerting.clone(),
        norn: Arc::new(config.norn.clone()),
        ..by_flags.clone()
    }
}
