//! A rule file as Prometheus's `rulefmt` defines it, with the keys that Thanos, Mimir and vmalert add.

use serde_saphyr::Spanned;

use super::section;
use crate::check::SpannedText;
use crate::labels::RawLabels;

section! {
    /// The whole file.
    RuleFile {
        read { groups: Vec<Option<Group>>, }
        unsupported {}
        ignored { namespace, }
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
