//! `otlp`: names and labels of OpenTelemetry metrics.

use std::collections::BTreeSet;
use std::str::FromStr;

use model::labels::quote;

use crate::UnknownName;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::raw;
use crate::scrape_types::NameValidation;

/// How metric and label names are translated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameTranslation {
    /// Classic names with unit and type.
    #[default]
    UnderscoreEscapingWithSuffixes,
    /// Names as they are, with unit and type.
    NoUtf8EscapingWithSuffixes,
    /// Classic names without unit and type.
    UnderscoreEscapingWithoutSuffixes,
    /// Names as they are.
    NoTranslation,
}

impl NameTranslation {
    /// Returns whether characters that classic names cannot have are replaced.
    pub fn escapes(self) -> bool {
        matches!(self, Self::UnderscoreEscapingWithSuffixes | Self::UnderscoreEscapingWithoutSuffixes)
    }

    /// Returns whether unit and type are added to names.
    pub fn adds_suffixes(self) -> bool {
        matches!(self, Self::UnderscoreEscapingWithSuffixes | Self::NoUtf8EscapingWithSuffixes)
    }
}

impl FromStr for NameTranslation {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        Ok(match text {
            "" | "UnderscoreEscapingWithSuffixes" => Self::UnderscoreEscapingWithSuffixes,
            "NoUTF8EscapingWithSuffixes" => Self::NoUtf8EscapingWithSuffixes,
            "UnderscoreEscapingWithoutSuffixes" => Self::UnderscoreEscapingWithoutSuffixes,
            "NoTranslation" => Self::NoTranslation,
            other => return Err(UnknownName::Translation(other.to_owned())),
        })
    }
}

/// Which resource attributes become labels of all series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PromotedAttributes {
    /// Only these attributes.
    Only(BTreeSet<String>),
    /// All but these.
    AllBut(BTreeSet<String>),
}

impl PromotedAttributes {
    /// Returns whether an attribute is promoted.
    pub fn holds(&self, attribute: &str) -> bool {
        match self {
            Self::Only(names) => names.contains(attribute),
            Self::AllBut(names) => !names.contains(attribute),
        }
    }
}

/// The validated section `otlp`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtlpConfig {
    /// How names are translated.
    pub strategy: NameTranslation,
    /// Which attributes of resources are labels.
    pub promoted: PromotedAttributes,
    /// Whether `target_info` keeps the attributes that make `job` and `instance`.
    pub keeps_identifying_attributes: bool,
    /// Whether explicit buckets become native histograms with custom buckets.
    pub converts_histograms: bool,
    /// Whether the scope's name, version and attributes are labels.
    pub promotes_scope: bool,
    /// Whether a label name that begins with one underscore gets `key` before it.
    pub sanitizes_underscores: bool,
    /// Whether runs of underscores stay in label names.
    pub preserves_underscores: bool,
}

impl Default for OtlpConfig {
    fn default() -> Self {
        Self {
            strategy: NameTranslation::default(),
            promoted: PromotedAttributes::Only(BTreeSet::new()),
            keeps_identifying_attributes: false,
            converts_histograms: false,
            promotes_scope: false,
            sanitizes_underscores: true,
            preserves_underscores: true,
        }
    }
}

impl raw::Otlp {
    pub(crate) fn build(
        self,
        path: &KeyPath,
        validation: NameValidation,
        errors: &mut ConfigErrors,
    ) -> OtlpConfig {
        let strategy_path = path.key("translation_strategy");
        let strategy =
            errors.convert(&strategy_path, self.translation_strategy.as_ref(), str::parse::<NameTranslation>);
        if let (Some(strategy), Some(text)) = (strategy, &self.translation_strategy)
            && !strategy.escapes()
            && validation == NameValidation::Legacy
        {
            let name = quote(&text.value);
            errors.at(
                &strategy_path,
                text,
                format!("OTLP translation strategy {name} is not allowed when UTF8 is disabled"),
            );
        }
        let promotes_all = self.promote_all_resource_attributes.unwrap_or(false);
        let promoted_path = path.key("promote_resource_attributes");
        let ignored_path = path.key("ignore_resource_attributes");
        let only = names(self.promote_resource_attributes, &promoted_path, "promoted", errors);
        let but = names(self.ignore_resource_attributes, &ignored_path, "ignored", errors);
        if promotes_all && !only.is_empty() {
            let message = "'promote_all_resource_attributes' and 'promote_resource_attributes' cannot be configured simultaneously";
            errors.add(&promoted_path, message);
        }
        if !promotes_all && !but.is_empty() {
            let message = "'ignore_resource_attributes' cannot be configured unless 'promote_all_resource_attributes' is true";
            errors.add(&ignored_path, message);
        }
        let default = OtlpConfig::default();
        OtlpConfig {
            strategy: strategy.unwrap_or_default(),
            promoted: if promotes_all {
                PromotedAttributes::AllBut(but)
            } else {
                PromotedAttributes::Only(only)
            },
            keeps_identifying_attributes: self.keep_identifying_resource_attributes.unwrap_or(false),
            converts_histograms: self.convert_histograms_to_nhcb.unwrap_or(false),
            promotes_scope: self.promote_scope_metadata.unwrap_or(false),
            sanitizes_underscores: self
                .label_name_underscore_sanitization
                .unwrap_or(default.sanitizes_underscores),
            preserves_underscores: self
                .label_name_preserve_multiple_underscores
                .unwrap_or(default.preserves_underscores),
        }
    }
}

/// Reads names of attributes, of which none may be empty or given twice.
fn names(
    given: Option<Vec<SpannedText>>,
    path: &KeyPath,
    what: &str,
    errors: &mut ConfigErrors,
) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (index, name) in given.into_iter().flatten().enumerate() {
        let trimmed = name.value.trim();
        if trimmed.is_empty() {
            errors.at(&path.index(index), &name, format!("empty {what} OTel resource attribute"));
        } else if !names.insert(trimmed.to_owned()) {
            let message = format!("duplicated {what} OTel resource attribute {}", quote(trimmed));
            errors.at(&path.index(index), &name, message);
        }
    }
    names
}
