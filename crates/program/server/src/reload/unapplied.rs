//! Compares the settings of a process with those in force: in the process since its start, and in the cluster. Pure.

use std::collections::BTreeMap;

use api::UnappliedSetting;
use cluster::{ClusterSettings, ControlState, MemberRole, SeriesLimits};
use config::{RedactedConfig, SETTING_EFFECTS, SettingEffect};
use discovery::Config;
use model::labels::quote;
use model::time::format_duration_ms;

use crate::roles::ingester::series_limits;
use crate::settings::{GivenSettings, ProcessMode, has_ignored_window, wanted_window_ms};

/// The process must restart.
const RESTART: &str = "restart";
/// It is fixed when the cluster is bootstrapped.
const BOOTSTRAP: &str = "bootstrap";
/// No more than half of the members that read it have this value.
pub(super) const AGREEMENT: &str = "agreement";
/// It is read from the other one of two files.
const OTHER_FILE: &str = "other_file";
/// All values of [`UnappliedSetting::reason`].
pub(super) const REASONS: [&str; 4] = [RESTART, BOOTSTRAP, AGREEMENT, OTHER_FILE];

const LABELS_KEY: &str = "global.external_labels";
const PROMETHEUS_WINDOW_KEY: &str = "storage.tsdb.out_of_order_time_window";
const REPLICAS_KEY: &str = "norn.cluster.replicas";

/// What the files and flags of a process say.
pub(super) struct LoadedSettings {
    pub(super) started: Config,
    pub(super) current: Config,
    pub(super) block_duration_flag_ms: Option<u64>,
    pub(super) mode: ProcessMode,
    pub(super) given: GivenSettings,
}

/// A setting that the cluster keeps. Its values are YAML; `None` if the key is not set.
struct ClusterValue {
    key: &'static str,
    own: Option<String>,
    in_force: Option<String>,
}

impl LoadedSettings {
    /// Replaces the current configuration.
    pub(super) fn load(&mut self, config: Config) {
        self.given.note(&config);
        self.current = config;
    }

    /// Returns the settings that are not in force.
    pub(super) fn unapplied(&self, state: Option<&ControlState>) -> Vec<UnappliedSetting> {
        let mut found = Vec::new();
        let mut add = |key, reason, message: String| found.push(UnappliedSetting { key, reason, message });
        for (key, effect) in self.current.changed_keys(&self.started) {
            match effect {
                SettingEffect::Restart => {
                    add(
                        key,
                        RESTART,
                        "it takes effect when this process restarts, unless a flag overrides it".to_owned(),
                    );
                }
                SettingEffect::ReloadInPart(rest)
                    if self.runs_any(&[MemberRole::Ingester, MemberRole::Querier]) =>
                {
                    add(
                        key,
                        RESTART,
                        format!("it is in force, except for {rest}: restart this process for that"),
                    );
                }
                _ => {}
            }
        }
        for key in self.current.unread_keys() {
            let flag = if key.starts_with("norn.") { "--config.file" } else { "--config.prometheus-file" };
            add(key, OTHER_FILE, format!("this process reads it only from the file of {flag}"));
        }
        let Some(state) = state else { return found };
        for ClusterValue { key, own, in_force } in self.differing(state) {
            let has = match in_force {
                // They may have thousands of overrides.
                Some(_) if key == SeriesLimits::KEY => "the cluster has other limits".to_owned(),
                _ => format!("the cluster has {}", in_force.as_deref().unwrap_or("the default")),
            };
            match SETTING_EFFECTS.iter().find(|(known, _)| *known == key) {
                Some((_, SettingEffect::Bootstrap(why))) if own.is_some() => {
                    add(key, BOOTSTRAP, format!("{has}, which was fixed at bootstrap: {why}"));
                }
                Some((_, SettingEffect::Restart)) if own.is_some() => {
                    add(key, BOOTSTRAP, format!("{has}, which was set at bootstrap and can only be raised"));
                }
                Some((_, SettingEffect::Cluster)) if self.asks_cluster(key, own.as_deref()) => {
                    add(key, AGREEMENT, format!("{has}: {}", describe_remedy(key, state)));
                }
                _ => {}
            }
        }
        found
    }

    /// Returns the configuration with the values in force.
    pub(super) fn in_force(&self, state: Option<&ControlState>) -> RedactedConfig {
        let Some(state) = state else { return self.current.in_force_since(&self.started, &[]) };
        let is_displayed = |value: &ClusterValue| {
            // The defaults of what is fixed, and the file of `norn`, are not shown.
            let is_changeable = SETTING_EFFECTS.contains(&(value.key, SettingEffect::Cluster));
            let is_in_file = self.current.redacted_node.is_none() || !value.key.starts_with("norn.");
            is_in_file && (is_changeable || value.own.is_some())
        };
        let mut values: Vec<_> =
            self.differing(state).filter(is_displayed).map(|value| (value.key, value.in_force)).collect();
        if let Some(settings) = state.settings.as_deref().filter(|_| has_ignored_window(&self.current)) {
            values.push((PROMETHEUS_WINDOW_KEY, Some(format_duration_ms(settings.late_window_ms() as u64))));
        }
        self.current.in_force_since(&self.started, &values)
    }

    fn runs_any(&self, roles: &[MemberRole]) -> bool {
        match self.mode {
            ProcessMode::Standalone => true,
            ProcessMode::Role(role) => roles.contains(&role),
        }
    }

    /// Returns whether this process's value of a changeable setting of the cluster is meant to be in force.
    fn asks_cluster(&self, key: &str, own: Option<&str>) -> bool {
        if self.runs_any(&[MemberRole::Ingester]) {
            let asks_for_default = match key {
                LABELS_KEY => self.given.has_labels,
                SeriesLimits::KEY => true,
                _ => self.given.has_window,
            };
            return own.is_some() || asks_for_default;
        }
        // Gateways and compactors are usually not reloaded.
        own.is_some() && !self.runs_any(&[MemberRole::Gateway, MemberRole::Compactor])
    }

    fn differing(&self, state: &ControlState) -> impl Iterator<Item = ClusterValue> {
        let values =
            state.settings.as_deref().map(|settings| self.cluster_values(settings)).unwrap_or_default();
        let limits = state.settings.is_some().then(|| ClusterValue {
            key: SeriesLimits::KEY,
            own: yaml_of_limits(&series_limits(self.current.norn.limits.as_ref())),
            in_force: yaml_of_limits(&state.series_limits),
        });
        values.into_iter().chain(limits).filter(|value| value.own != value.in_force)
    }

    fn cluster_values(&self, settings: &ClusterSettings) -> Vec<ClusterValue> {
        // All fields are named, so that a new one cannot be forgotten here.
        let ClusterSettings {
            name,
            external_labels,
            block_duration_ms,
            shards,
            replicas,
            exemplars_max,
            earlier_labels: _,
            out_of_order_window_ms: _,
            out_of_order_is_set: _,
            uuid: _,
            bootstrap_level: _,
        } = settings;
        let config = &self.current;
        let norn = &config.norn;
        let window_key = match norn.storage.out_of_order_window_ms {
            Some(_) => "norn.storage.out_of_order_time_window",
            None => PROMETHEUS_WINDOW_KEY,
        };
        let block_ms = self.block_duration_flag_ms.or(norn.storage.block_duration_ms);
        let duration = |ms: i64| format_duration_ms(ms as u64);
        // The cluster keeps only the labels, not the wish to forget them.
        let forgets = norn.cluster.forgets_former_labels.then(|| true.to_string());
        let has_forgotten = forgets.as_ref().map(|_| settings.former_labels().is_empty().to_string());
        let value = |key, own, in_force| ClusterValue { key, own, in_force };
        vec![
            value(LABELS_KEY, yaml_of(&config.global.external_labels), yaml_of(external_labels)),
            value(
                window_key,
                wanted_window_ms(config).map(format_duration_ms),
                settings.given_window_ms().map(duration),
            ),
            value("norn.cluster.forget_former_labels", forgets, has_forgotten),
            value(
                REPLICAS_KEY,
                norn.cluster.replicas.map(|own| own.to_string()),
                // Without the key, too few replicas are a warning of the cluster's status.
                norn.cluster.replicas.map(|_| replicas.to_string()),
            ),
            value("norn.cluster.name", norn.cluster.name.as_deref().map(quote), Some(quote(name))),
            value(
                "norn.cluster.shards",
                // Splits bring about a higher number.
                norn.cluster.shards.filter(|own| own < shards).map(|own| own.to_string()),
                Some(shards.to_string()),
            ),
            value(
                "norn.storage.block_duration",
                block_ms.map(format_duration_ms),
                Some(duration(*block_duration_ms)),
            ),
            value(
                "storage.exemplars.max_exemplars",
                config.exemplars_max.map(|own| own.to_string()),
                Some(exemplars_max.to_string()),
            ),
        ]
    }
}

/// Describes what it takes to change a changeable setting of the cluster.
fn describe_remedy(key: &str, state: &ControlState) -> String {
    if key == SeriesLimits::KEY {
        return describe_rule(MemberRole::Ingester);
    }
    let asking = state.wanted_settings.keys().filter_map(|node| state.members.get(node));
    let asking: Vec<&str> = asking.map(|member| member.name.as_str()).collect();
    let asking = if asking.is_empty() { "none".to_owned() } else { asking.join(", ") };
    format!(
        "it changes when more than half of the ingesters have loaded the same value; requesting a change: {asking}"
    )
}

/// Describes a setting that a member reports in its heartbeats, and of which the cluster has another value.
pub(super) fn describe_shared(key: &'static str, role: MemberRole) -> UnappliedSetting {
    UnappliedSetting {
        key,
        reason: AGREEMENT,
        message: format!("the cluster has another value: {}", describe_rule(role)),
    }
}

fn describe_rule(role: MemberRole) -> String {
    format!(
        "it changes when more than half of the {role}s have loaded the same value; norn doctor names those that differ"
    )
}

fn yaml_of(labels: &BTreeMap<String, String>) -> Option<String> {
    let pairs: Vec<String> =
        labels.iter().map(|(name, value)| format!("{}: {}", quote(name), quote(value))).collect();
    (!pairs.is_empty()).then(|| format!("{{{}}}", pairs.join(", ")))
}

fn yaml_of_limits(limits: &SeriesLimits) -> Option<String> {
    let SeriesLimits { label, series, overrides, total } = limits;
    if label.is_empty() {
        return (*total > 0).then(|| format!("{{series_total: {total}}}"));
    }
    let overrides: Vec<String> =
        overrides.iter().map(|(value, limit)| format!("{}: {limit}", quote(value))).collect();
    let overrides = overrides.join(", ");
    Some(format!(
        "{{label: {}, series: {series}, series_total: {total}, overrides: {{{overrides}}}}}",
        quote(label)
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use cluster::ClusterLevel;
    use config::ValueSources;

    use super::*;

    fn parse(text: &str) -> Config {
        Config::parse(text, ValueSources { base_dir: Path::new("/"), variable: &|_| None }).expect(text)
    }

    fn cluster() -> ControlState {
        let settings = ClusterSettings {
            name: "norn".to_owned(),
            uuid: String::new(),
            external_labels: [("cluster".to_owned(), "eu".to_owned())].into(),
            earlier_labels: Some(cluster::EarlierLabels {
                borders: Vec::new(),
                original: BTreeMap::new(),
                former: vec![("cluster".to_owned(), "old".to_owned())],
            }),
            block_duration_ms: 7_200_000,
            out_of_order_window_ms: 1_800_000,
            out_of_order_is_set: false,
            shards: 4,
            replicas: 3,
            exemplars_max: 100,
            bootstrap_level: ClusterLevel::NEWEST,
        };
        let mut state = ControlState::newest();
        state.settings = Some(Arc::new(settings));
        state
    }

    fn reloaded(text: &str, role: MemberRole) -> LoadedSettings {
        let mode = ProcessMode::Role(role);
        let given = GivenSettings::default();
        let mut settings = LoadedSettings {
            started: parse(""),
            current: parse(""),
            block_duration_flag_ms: None,
            mode,
            given,
        };
        settings.load(parse(text));
        settings
    }

    fn reasons(settings: &LoadedSettings) -> Vec<(&'static str, &'static str)> {
        settings.unapplied(Some(&cluster())).iter().map(|setting| (setting.key, setting.reason)).collect()
    }

    #[test]
    fn each_setting_that_the_cluster_keeps_is_compared() {
        for (key, effect) in SETTING_EFFECTS {
            let reason = match effect {
                SettingEffect::Cluster => AGREEMENT,
                SettingEffect::Bootstrap(_) => BOOTSTRAP,
                _ => continue,
            };
            let texts = ["2", "2d", "7s", "true", "{a: b}", "{label: a, series: 7}"].map(|value| {
                key.rsplit('.').fold(value.to_owned(), |inner, name| format!("{{{name}: {inner}}}"))
            });
            let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
            let text = texts.iter().find(|text| Config::parse(text, sources).is_ok()).expect(key);
            let settings = reloaded(text, MemberRole::Ruler);
            assert_eq!(reasons(&settings), [(*key, reason)]);
            let redacted = reloaded(&settings.in_force(Some(&cluster())).yaml, MemberRole::Ingester);
            assert_eq!(
                reasons(&redacted).iter().find(|(_, reason)| *reason != RESTART),
                None,
                "{key} is shown as in force"
            );
        }
    }

    #[test]
    fn a_short_window_of_prometheus_is_shown_as_the_one_in_force() {
        let text =
            "{global: {external_labels: {cluster: eu}}, storage: {tsdb: {out_of_order_time_window: 10m}}}";
        let settings = reloaded(text, MemberRole::Ingester);
        for (is_set, shown_ms, expected) in
            [(false, 86_400_000, &[][..]), (true, 1_800_000, &[PROMETHEUS_WINDOW_KEY])]
        {
            let mut state = cluster();
            Arc::make_mut(state.settings.as_mut().expect("settings")).out_of_order_is_set = is_set;
            let keys: Vec<&str> =
                settings.unapplied(Some(&state)).iter().map(|setting| setting.key).collect();
            assert_eq!(keys, expected, "the window is set: {is_set}");
            assert_eq!(
                parse(&settings.in_force(Some(&state)).yaml).tsdb.out_of_order_window_ms,
                Some(shown_ms)
            );
        }
    }

    #[test]
    fn what_a_process_reports_depends_on_its_roles() {
        let text = "global: {evaluation_interval: 7s}";
        assert_eq!(reasons(&reloaded(text, MemberRole::Ruler)), []);
        let expected = [("global.evaluation_interval", RESTART), ("global.external_labels", AGREEMENT)];
        assert_eq!(reasons(&reloaded(text, MemberRole::Ingester)), expected);
        assert_eq!(reasons(&reloaded("global: {external_labels: {a: b}}", MemberRole::Gateway)), []);
        assert_eq!(reasons(&reloaded("", MemberRole::Ingester)), [], "it asks for no change");
        let flagged =
            LoadedSettings { block_duration_flag_ms: Some(1000), ..reloaded("", MemberRole::Ruler) };
        assert_eq!(reasons(&flagged), [("norn.storage.block_duration", BOOTSTRAP)]);
    }
}
