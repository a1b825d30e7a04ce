//! Applies relabeling rules to labels (Prometheus `model/relabel/relabel.go`).

use config::{RelabelAction, RelabelRule};
use md5::{Digest, Md5};
use model::{LabelSet, LabelSetBuilder};

/// Result of relabelling a target or a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelabelResult {
    /// The target or series is kept, with its current labels.
    Keep,
    /// It is left out; the labels are as the dropping rule found them.
    Drop,
}

/// Applies rules in order until one drops.
pub fn relabel(labels: &mut LabelSetBuilder, rules: &[RelabelRule]) -> RelabelResult {
    let dropped = rules.iter().any(|rule| apply(labels, rule) == RelabelResult::Drop);
    if dropped { RelabelResult::Drop } else { RelabelResult::Keep }
}

/// The result of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelabelStep {
    /// Whether the target or series is kept.
    pub verdict: RelabelResult,
    /// The labels after the rule; empty once a rule dropped them.
    pub labels: LabelSet,
}

/// Applies rules like [`relabel`] and returns the labels after each of them; rules after one that drops are not
/// applied.
pub fn relabel_steps(mut labels: LabelSetBuilder, rules: &[RelabelRule]) -> Vec<RelabelStep> {
    let mut verdict = RelabelResult::Keep;
    let step = |rule: &RelabelRule| {
        if verdict == RelabelResult::Keep {
            verdict = apply(&mut labels, rule);
        }
        let labels = if verdict == RelabelResult::Keep { labels.build() } else { LabelSet::empty() };
        RelabelStep { verdict, labels }
    };
    rules.iter().map(step).collect()
}

fn apply(labels: &mut LabelSetBuilder, rule: &RelabelRule) -> RelabelResult {
    let values: Vec<&str> = rule.source_labels.iter().map(|name| labels.get(name)).collect();
    let value = values.join(&rule.separator);
    let keep = match rule.action {
        RelabelAction::Keep => rule.regex.is_match(&value),
        RelabelAction::Drop => !rule.regex.is_match(&value),
        RelabelAction::KeepEqual => labels.get(&rule.target_label) == value,
        RelabelAction::DropEqual => labels.get(&rule.target_label) != value,
        _ => {
            change(labels, rule, &value);
            true
        }
    };
    if keep { RelabelResult::Keep } else { RelabelResult::Drop }
}

fn change(labels: &mut LabelSetBuilder, rule: &RelabelRule, value: &str) {
    match rule.action {
        RelabelAction::Replace => replace(labels, rule, value),
        RelabelAction::Lowercase => {
            labels.set(&rule.target_label, value.chars().map(lowercase).collect::<String>());
        }
        RelabelAction::Uppercase => {
            labels.set(&rule.target_label, value.chars().map(uppercase).collect::<String>());
        }
        RelabelAction::HashMod => {
            let hash = hash_mod(value, rule.modulus);
            labels.set(&rule.target_label, hash.to_string());
        }
        RelabelAction::LabelMap => {
            // In name order: where two names become one, the later wins.
            for (name, value) in &labels.build() {
                if let Some(found) = rule.regex.captures(name) {
                    labels.set(found.expand(&rule.replacement), value);
                }
            }
        }
        RelabelAction::LabelDrop => remove(labels, |name| rule.regex.is_match(name)),
        RelabelAction::LabelKeep => remove(labels, |name| !rule.regex.is_match(name)),
        RelabelAction::Keep | RelabelAction::Drop | RelabelAction::KeepEqual | RelabelAction::DropEqual => {
            unreachable!("these decide and change nothing")
        }
    }
}

/// Returns the one character that is the lower case, as Go does: no word becomes longer, no letter depends on its
/// neighbours.
fn lowercase(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

/// Returns the one character that is the upper case. Where Unicode needs several, Go leaves the letter; of Greek letters with
/// an iota below it takes those with the iota beside.
fn uppercase(letter: char) -> char {
    let mut upper = letter.to_uppercase();
    match (upper.next(), upper.next()) {
        (Some(upper), None) => upper,
        _ => {
            let distance = match letter {
                '\u{1f80}'..='\u{1faf}' if letter as u32 & 8 == 0 => 8,
                '\u{1fb3}' | '\u{1fc3}' | '\u{1ff3}' => 9,
                _ => 0,
            };
            char::from_u32(letter as u32 + distance).unwrap_or(letter)
        }
    }
}

fn replace(labels: &mut LabelSetBuilder, rule: &RelabelRule, value: &str) {
    let Some(found) = rule.regex.captures(value) else { return };
    let target = found.expand(&rule.target_label);
    if rule.is_label_name(&target) {
        // An empty result removes the label.
        labels.set(target, found.expand(&rule.replacement));
    }
}

/// The last eight bytes of the MD5 sum, big-endian, modulo a number.
fn hash_mod(value: &str, modulus: u64) -> u64 {
    let sum = Md5::digest(value.as_bytes());
    let mut last = [0; 8];
    last.copy_from_slice(&sum[8..]);
    // A rule with modulus 0 does not pass the configuration's checks.
    u64::from_be_bytes(last).checked_rem(modulus).unwrap_or(0)
}

fn remove(labels: &mut LabelSetBuilder, unwanted: impl Fn(&str) -> bool) {
    let names: Vec<String> =
        labels.iter().map(|(name, _)| name.to_owned()).filter(|name| unwanted(name)).collect();
    for name in names {
        labels.remove(&name);
    }
}
