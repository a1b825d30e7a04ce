//! A rule file as Prometheus's `rulefmt` defines it, with the keys that Thanos, Mimir and vmalert add.

use serde_saphyr::Spanned;

use super::section;
use crate::check::SpannedText;
use crate::labels::RawLabels;
use crate::schema::OpaqueValue;

section! {
    /// The whole file.
    RuleFile {
        read { groups: Vec<Option<Group>>, }
        unsupported {}
        ignored { namespace, }
    }
}

section! {
    /// A file whose groups are uploaded to a namespace of the ruler API.
    NamespaceFile {
        namespace: SpannedText,
        groups: Vec<Option<Group>>,
    }
}

section! {
    /// A rule group.
    Group {
        read {
            name: SpannedText,
            interval: SpannedText,
            query_offset: SpannedText,
            limit: u64,
            labels: RawLabels,
            rules: Vec<Spanned<Rule>>,
            scope: SpannedText,
            partial_response_strategy: SpannedText,
            evaluation_delay: SpannedText,
            eval_delay: SpannedText,
            r#type: SpannedText,
        }
        unsupported { params, }
        ignored {
            align_evaluation_time_on_interval, concurrency, eval_alignment, eval_offset, headers, notifier_headers,
            source_tenants, tenant,
        }
    }
}

impl Group {
    /// Returns Mimir's list of the tenants that the group reads, unless it is empty.
    pub(crate) fn source_tenants(&self) -> Option<&Spanned<OpaqueValue>> {
        self.source_tenants.as_ref().filter(|tenants| !tenants.value.is_harmless())
    }
}

section! {
    /// A rule: recording or alerting.
    Rule {
        read {
            record: SpannedText,
            alert: SpannedText,
            expr: SpannedText,
            r#for: SpannedText,
            keep_firing_for: SpannedText,
            labels: RawLabels,
            annotations: RawLabels,
        }
        unsupported {}
        ignored { debug, update_entries_limit, }
    }
}
