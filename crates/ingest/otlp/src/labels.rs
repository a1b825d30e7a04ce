//! Attributes as labels: those of a point, its scope and its resource.
//!
//! Attributes that map to the same label name are joined by `;`, in the order of their own names. Attributes nearer to
//! the point win over those promoted from its resource; `job` and `instance` always come from the resource, where it
//! names them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use config::OtlpConfig;
use model::LabelSet;
use model::labels::METRIC_NAME;

use crate::attributes::{find, text};
use crate::error::NameError;
use crate::wire::{KeyValue, ScopeMetrics};

const SERVICE_NAME: &str = "service.name";
const SERVICE_NAMESPACE: &str = "service.namespace";
const SERVICE_INSTANCE: &str = "service.instance.id";
/// The attributes that make `job` and `instance`.
const IDENTIFYING: [&str; 3] = [SERVICE_NAMESPACE, SERVICE_NAME, SERVICE_INSTANCE];
/// What a label costs beside its text, so that many short labels do not count as little work.
const LABEL_OVERHEAD_BYTES: usize = 16;

/// Labels that are being built.
type LabelPairs = BTreeMap<String, String>;

/// The labels of attributes, each name once. Most borrow both texts from the request.
type OwnLabels<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// Labels that all points of a scope share.
#[derive(Default)]
pub(crate) struct ScopeLabels {
    promoted: LabelPairs,
    scope: LabelPairs,
    /// `job` and `instance`, if the resource defines them.
    identity: LabelPairs,
}

/// The labels of a point, without its name. Those of its scope and resource are borrowed, not copied.
pub(crate) struct PointLabels<'a> {
    own: OwnLabels<'a>,
    shared: Option<&'a ScopeLabels>,
}

impl ScopeLabels {
    /// Reads the attributes of a resource.
    ///
    /// # Errors
    /// The reason why a promoted attribute cannot become a label.
    pub(crate) fn from_resource(attributes: &[KeyValue], rules: &OtlpConfig) -> Result<Self, NameError> {
        let mut origin = Self { identity: identity_labels(attributes), ..Self::default() };
        for attribute in attributes.iter().filter(|attribute| rules.promoted.holds(&attribute.key)) {
            let value = text(attribute.value.as_ref()).into_owned();
            origin.promoted.insert(label_name(&attribute.key, rules)?.into_owned(), value);
        }
        Ok(origin)
    }

    /// Reads the name, version, schema URL and attributes of a scope, if they are promoted.
    ///
    /// # Errors
    /// The reason why one of its attributes cannot become a label.
    pub(crate) fn set_scope(&mut self, metrics: &ScopeMetrics, rules: &OtlpConfig) -> Result<(), NameError> {
        self.scope.clear();
        let scope = metrics.scope.as_ref().filter(|scope| rules.promotes_scope && !scope.name.is_empty());
        let Some(scope) = scope else { return Ok(()) };
        for attribute in &scope.attributes {
            let name = format!("otel_scope_{}", attribute.key);
            self.scope
                .insert(label_name(&name, rules)?.into_owned(), text(attribute.value.as_ref()).into_owned());
        }
        for (name, value) in
            [("name", &scope.name), ("version", &scope.version), ("schema_url", &metrics.schema_url)]
        {
            self.scope.insert(format!("otel_scope_{name}"), value.clone());
        }
        Ok(())
    }

    /// Returns the labels of a point, without its name.
    ///
    /// # Errors
    /// The reason why one of its attributes cannot become a label.
    pub(crate) fn labels<'a>(
        &'a self,
        attributes: &'a [KeyValue],
        rules: &OtlpConfig,
    ) -> Result<PointLabels<'a>, NameError> {
        Ok(PointLabels { own: own_labels(attributes.iter(), rules)?, shared: Some(self) })
    }

    /// Returns the labels of the series that carries the other attributes of a resource; `None` when there are
    /// no others, or when nothing would tie it to the resource's series.
    ///
    /// # Errors
    /// The reason why one of the attributes cannot become a label.
    pub(crate) fn target_info<'a>(
        &'a self,
        attributes: &'a [KeyValue],
        rules: &OtlpConfig,
    ) -> Result<Option<PointLabels<'a>>, NameError> {
        let is_other = |attribute: &&KeyValue| !IDENTIFYING.contains(&attribute.key.as_str());
        if self.identity.is_empty() || !attributes.iter().any(|attribute| is_other(&attribute)) {
            return Ok(None);
        }
        let kept =
            attributes.iter().filter(|attribute| rules.keeps_identifying_attributes || is_other(attribute));
        let mut pairs = own_labels(kept, rules)?;
        pairs.retain(|(name, _)| !self.identity.contains_key(&**name));
        pairs.extend(self.identity.iter().map(|(name, value)| (Cow::from(name), Cow::from(value))));
        Ok(Some(PointLabels { own: pairs, shared: None }))
    }
}

impl PointLabels<'_> {
    /// Iterates over all labels; of those with one name, the first wins.
    fn by_precedence(&self) -> impl Iterator<Item = (&str, &str)> {
        let shared: Option<&ScopeLabels> = self.shared;
        let above = shared.into_iter().flat_map(|shared| shared.identity.iter().chain(&shared.scope));
        let below = shared.into_iter().flat_map(|shared| shared.promoted.iter());
        let own = self.own.iter().map(|(name, value)| (&**name, &**value));
        above.map(as_texts).chain(own).chain(below.map(as_texts))
    }

    /// Returns the cost of [`Self::label_set`]. Empty and hidden labels count too: they are in no set, but are read for each.
    pub(crate) fn cost_bytes(&self) -> u64 {
        self.by_precedence()
            .map(|(name, value)| (name.len() + value.len() + LABEL_OVERHEAD_BYTES) as u64)
            .sum()
    }

    /// Builds a label set with a name and one more label, which win over others of the same name.
    pub(crate) fn label_set(&self, name: &str, more: Option<(&str, &str)>) -> LabelSet {
        let mut all: Vec<(&str, &str)> = Vec::with_capacity(2 + self.by_precedence().count());
        all.push((METRIC_NAME, name));
        all.extend(more);
        all.extend(self.by_precedence());
        // The sort is stable, so the label that wins stays first.
        all.sort_by_key(|(label, _)| *label);
        all.dedup_by_key(|(label, _)| *label);
        all.retain(|(_, value)| !value.is_empty());
        LabelSet::from_sorted(all).expect("sorted, unique, and without empty texts")
    }
}

fn as_texts<'a>((name, value): (&'a String, &'a String)) -> (&'a str, &'a str) {
    (name, value)
}

/// Returns `job` and `instance`, as far as the attributes of a resource define them.
pub(crate) fn identity_labels(attributes: &[KeyValue]) -> LabelPairs {
    let mut identity = LabelPairs::new();
    if let Some(service) = find(attributes, SERVICE_NAME) {
        let job = match find(attributes, SERVICE_NAMESPACE) {
            Some(namespace) => format!("{namespace}/{service}"),
            None => service.into_owned(),
        };
        identity.insert("job".to_owned(), job);
    }
    if let Some(instance) = find(attributes, SERVICE_INSTANCE) {
        identity.insert("instance".to_owned(), instance.into_owned());
    }
    identity
}

/// Converts attributes to labels.
fn own_labels<'a>(
    attributes: impl Iterator<Item = &'a KeyValue>,
    rules: &OtlpConfig,
) -> Result<OwnLabels<'a>, NameError> {
    let mut sorted: Vec<&KeyValue> = attributes.collect();
    sorted.sort_by_key(|attribute| &attribute.key);
    let mut pairs = OwnLabels::with_capacity(sorted.len());
    for attribute in sorted {
        pairs.push((label_name(&attribute.key, rules)?, text(attribute.value.as_ref())));
    }
    // The sort is stable, so the values of one label stay in the order of their attributes.
    pairs.sort_by(|(a, _), (b, _)| a.cmp(b));
    pairs.dedup_by(|(name, value), (first_name, joined)| {
        if name != first_name {
            return false;
        }
        if !joined.is_empty() && rules.strategy.escapes() {
            joined.to_mut().extend([";", &**value]);
        } else {
            *joined = std::mem::take(value);
        }
        true
    });
    Ok(pairs)
}

/// Returns the name of the label that an attribute becomes.
///
/// # Errors
/// Fails when there is no valid name.
fn label_name<'a>(name: &'a str, rules: &OtlpConfig) -> Result<Cow<'a, str>, NameError> {
    let is_blank = |name: &str| name.chars().all(|char| char == '_');
    if name.is_empty() {
        return Err(NameError::EmptyLabel);
    }
    if !rules.strategy.escapes() {
        let reason = || NameError::OnlyUnderscores { name: name.to_owned() };
        return if is_blank(name) { Err(reason()) } else { Ok(Cow::Borrowed(name)) };
    }
    let mut escaped = escape(name, rules.preserves_underscores);
    if escaped.starts_with(|char: char| char.is_ascii_digit()) {
        escaped = Cow::Owned(format!("key_{escaped}"));
    } else if rules.sanitizes_underscores && escaped.starts_with('_') && !escaped.starts_with("__") {
        escaped = Cow::Owned(format!("key{escaped}"));
    }
    if is_blank(&escaped) {
        return Err(NameError::InvalidLabel { name: name.to_owned(), normalized: escaped.into_owned() });
    }
    Ok(escaped)
}

/// Replaces characters that classic label names do not allow. Where runs of underscores become one, reserved
/// names keep the two at either end.
fn escape(name: &str, preserves_underscores: bool) -> Cow<'_, str> {
    let is_sound = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let reserved =
        name.strip_prefix("__").and_then(|rest| rest.strip_suffix("__")).filter(|rest| !rest.is_empty());
    if name.chars().all(is_sound) && (preserves_underscores || !reserved.unwrap_or(name).contains("__")) {
        return Cow::Borrowed(name);
    }
    let mut escaped = String::with_capacity(name.len());
    for char in if preserves_underscores { name } else { reserved.unwrap_or(name) }.chars() {
        let char = if is_sound(char) { char } else { '_' };
        if preserves_underscores || char != '_' || !escaped.ends_with('_') {
            escaped.push(char);
        }
    }
    match reserved {
        Some(_) if !preserves_underscores => Cow::Owned(format!("__{escaped}__")),
        _ => Cow::Owned(escaped),
    }
}

#[cfg(test)]
mod tests {
    use config::otlp::NameTranslation;

    use super::*;

    #[test]
    fn attributes_of_one_label_are_joined_in_the_order_of_their_names() {
        let attribute = |(key, text): (&str, &str)| KeyValue {
            key: key.to_owned(),
            value: Some(crate::wire::AnyValue {
                value: Some(crate::wire::any_value::Value::StringValue(text.to_owned())),
            }),
        };
        let attributes = [("a_b", "3"), ("a0", "x"), ("a.b", "1"), ("a/b", "2"), ("a-b", "")].map(attribute);
        let labels = own_labels(attributes.iter(), &OtlpConfig::default()).expect("valid names");
        let texts: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(texts, [("a0", "x"), ("a_b", "1;2;3")]);
    }

    #[test]
    fn names_of_labels() {
        let classic = OtlpConfig::default();
        let merging = OtlpConfig { preserves_underscores: false, ..OtlpConfig::default() };
        let plain = OtlpConfig { sanitizes_underscores: false, ..OtlpConfig::default() };
        let as_is = OtlpConfig { strategy: NameTranslation::NoTranslation, ..OtlpConfig::default() };
        for (name, rules, expected) in [
            ("http.method", &classic, "http_method"),
            ("http.method", &as_is, "http.method"),
            ("a..b", &classic, "a__b"),
            ("a..b", &merging, "a_b"),
            ("9lives", &classic, "key_9lives"),
            ("_x", &classic, "key_x"),
            ("_x", &plain, "_x"),
            ("__x__", &classic, "__x__"),
            ("__a__b__", &merging, "__a_b__"),
            ("größe", &classic, "gr__e"),
        ] {
            assert_eq!(label_name(name, rules).as_deref(), Ok(expected), "{name}");
        }
        for (name, rules, reason) in [
            ("", &classic, "label name is empty"),
            ("__", &as_is, "label name \"__\" contains only underscores"),
            ("..", &classic, "normalization for label name \"..\" resulted in invalid name \"__\""),
        ] {
            assert_eq!(label_name(name, rules).unwrap_err().to_string(), reason);
        }
    }

    #[test]
    fn which_label_of_a_name_wins() {
        let pairs = |names: &[&str], value: &str| -> LabelPairs {
            names.iter().map(|name| ((*name).to_owned(), value.to_owned())).collect()
        };
        let shared = ScopeLabels {
            promoted: pairs(&["a", "b", "c", "empty", "job", "le"], "resource"),
            scope: pairs(&["c"], "scope"),
            identity: pairs(&["job"], "identity"),
        };
        let mut own = pairs(&["__name__", "b", "c", "job", "le"], "point");
        own.insert("empty".to_owned(), String::new());
        let own = own.into_iter().map(|(name, value)| (Cow::from(name), Cow::from(value))).collect();
        let labels = PointLabels { own, shared: Some(&shared) }.label_set("m", Some(("le", "1")));
        assert_eq!(labels.to_string(), r#"m{a="resource", b="point", c="scope", job="identity", le="1"}"#);
    }
}
