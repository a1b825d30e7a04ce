//! One `MetricFamily`: its metadata, and its metrics one by one.

use model::MetricType;
use model::protobuf::{FieldError, FieldValue, MessageFields};

use crate::error::FamilyError;
use crate::quote::quote;

/// The enum `MetricType`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ProtobufType {
    #[default]
    Counter,
    Gauge,
    Summary,
    Untyped,
    Histogram,
    GaugeHistogram,
    /// A number that this version does not know.
    Other(u64),
}

/// A metric family. [`ProtobufFamily::check`] validates its texts.
#[derive(Clone, Debug)]
pub(super) struct ProtobufFamily<'a> {
    pub(super) name: &'a [u8],
    help: &'a [u8],
    pub(super) unit: &'a [u8],
    pub(super) kind: ProtobufType,
    /// The rest of the message: its next metric is read from here.
    metrics: MessageFields<'a>,
    has_metrics: bool,
}

impl Default for ProtobufFamily<'_> {
    fn default() -> Self {
        let metrics = MessageFields::new("a family", &[]);
        Self { name: &[], help: &[], unit: &[], kind: ProtobufType::default(), metrics, has_metrics: false }
    }
}

const METRIC: u32 = 4;

/// Why decoding a text cannot fail here.
const CHECKED: &str = "a family's texts are checked before anything is told of it";

impl<'a> ProtobufFamily<'a> {
    /// Reads the family's metadata; its metrics may come before that.
    pub(super) fn read(message: &'a [u8]) -> Result<Self, FieldError> {
        let mut fields = MessageFields::new("a family", message);
        let mut family = Self { metrics: fields.clone(), ..Self::default() };
        while let Some(field) = fields.next()? {
            match field {
                (1, FieldValue::Bytes(name)) => family.name = name,
                (2, FieldValue::Bytes(help)) => family.help = help,
                (3, FieldValue::Varint(kind)) => family.kind = ProtobufType::from_number(kind),
                (METRIC, FieldValue::Bytes(_)) => family.has_metrics = true,
                (5, FieldValue::Bytes(unit)) => family.unit = unit,
                (1..=5, _) => return Err(fields.wrong_type()),
                _ => {}
            }
        }
        Ok(family)
    }

    pub(super) fn has_metrics(&self) -> bool {
        self.has_metrics
    }

    /// Returns the next metric's message.
    pub(super) fn next_metric(&mut self) -> Result<Option<&'a [u8]>, FieldError> {
        while let Some(field) = self.metrics.next()? {
            if let (METRIC, FieldValue::Bytes(metric)) = field {
                return Ok(Some(metric));
            }
        }
        Ok(None)
    }

    /// Checks texts, type and unit, with Prometheus's error messages.
    pub(super) fn check(&self) -> Result<(), FamilyError> {
        let name = quote(self.name);
        if self.name.is_empty() || std::str::from_utf8(self.name).is_err() {
            return Err(FamilyError::Name { name });
        }
        if std::str::from_utf8(self.help).is_err() {
            return Err(FamilyError::Help { name, help: quote(self.help) });
        }
        if let ProtobufType::Other(kind) = self.kind {
            return Err(FamilyError::Type { name, kind });
        }
        // Unlike in OpenMetrics, the name need not end with the unit.
        if std::str::from_utf8(self.unit).is_err() {
            return Err(FamilyError::Unit { unit: quote(self.unit), name });
        }
        Ok(())
    }

    pub(super) fn name(&self) -> &'a str {
        std::str::from_utf8(self.name).expect(CHECKED)
    }

    pub(super) fn help(&self) -> &'a str {
        std::str::from_utf8(self.help).expect(CHECKED)
    }

    pub(super) fn unit(&self) -> &'a str {
        std::str::from_utf8(self.unit).expect(CHECKED)
    }

    pub(super) fn metric_type(&self) -> MetricType {
        match self.kind {
            ProtobufType::Counter => MetricType::Counter,
            ProtobufType::Gauge => MetricType::Gauge,
            ProtobufType::Summary => MetricType::Summary,
            ProtobufType::Histogram => MetricType::Histogram,
            ProtobufType::GaugeHistogram => MetricType::GaugeHistogram,
            ProtobufType::Untyped | ProtobufType::Other(_) => MetricType::Unknown,
        }
    }
}

impl ProtobufType {
    fn from_number(number: u64) -> Self {
        match number {
            0 => Self::Counter,
            1 => Self::Gauge,
            2 => Self::Summary,
            3 => Self::Untyped,
            4 => Self::Histogram,
            5 => Self::GaugeHistogram,
            other => Self::Other(other),
        }
    }
}
