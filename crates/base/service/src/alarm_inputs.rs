//! The figures from which a process raises alarms about itself.
//!
//! Code that loses samples, or delivers notifications, reports here as well as in its metrics. So that code decides what is
//! a loss, and no change of a metric can raise or silence an alarm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// Numbers of lost samples, by the series of Norn's own metrics in which an operator can follow them.
pub type LossesBySeries = BTreeMap<String, u64>;

/// The undelivered notification that has been due for the longest time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryDelay {
    /// The labels of its integration, as [`format_labels`] writes them.
    pub integration: String,
    /// How long it has been due.
    pub delay: Duration,
}

/// What the parts of one process have reported; clones share it.
#[derive(Clone, Debug, Default)]
pub struct AlarmInputs {
    /// Has at most one entry for each series of the metrics, whose labels are bounded.
    losses: Arc<Mutex<LossesBySeries>>,
    delivery_delay: Arc<Mutex<Option<DeliveryDelay>>>,
}

impl AlarmInputs {
    /// Counts lost samples. `metric` and `labels` only tell the reader of the alarm where to look.
    pub fn count_loss(&self, metric: &'static str, labels: &[(&str, &str)], samples: u64) {
        if samples > 0 {
            let series = format!("{metric}{}", format_labels(labels));
            *self.losses.lock().entry(series).or_default() += samples;
        }
    }

    /// Returns the losses since the last call, so a process must have only one caller.
    pub fn take_losses(&self) -> LossesBySeries {
        std::mem::take(&mut self.losses.lock())
    }

    /// Replaces the longest delay of a notification.
    pub fn set_delivery_delay(&self, delay: Option<DeliveryDelay>) {
        *self.delivery_delay.lock() = delay;
    }

    /// Returns the longest delay of a notification, if this process delivers any.
    pub fn delivery_delay(&self) -> Option<DeliveryDelay> {
        self.delivery_delay.lock().clone()
    }
}

/// Formats labels as they follow the name of a metric: `{a="1",b="2"}`, or nothing if there are none.
pub fn format_labels(labels: &[(&str, &str)]) -> String {
    if labels.is_empty() {
        return String::new();
    }
    let mut pairs = Vec::new();
    for (name, value) in labels {
        let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        pairs.push(format!("{name}=\"{value}\""));
    }
    format!("{{{}}}", pairs.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_add_up_by_series_and_are_taken_once() {
        let inputs = AlarmInputs::default();
        inputs.count_loss("refused_total", &[], 1);
        inputs.clone().count_loss("refused_total", &[], 2);
        inputs.count_loss("dropped_total", &[("name", "a\"b"), ("reason", "full")], 5);
        inputs.count_loss("failed_total", &[], 0);
        let expected = [(r#"dropped_total{name="a\"b",reason="full"}"#, 5), ("refused_total", 3)];
        assert_eq!(
            inputs.take_losses(),
            LossesBySeries::from(expected.map(|(series, samples)| (series.to_owned(), samples)))
        );
        assert_eq!(inputs.take_losses(), LossesBySeries::new());
    }
}
