//! Finds out whether the addresses of one entry lead to different clusters. Only one querier of an entry is read, so the other
//! cluster would vanish from answers. Pure.

use std::sync::Arc;

use model::labels::quote;

use super::known::KnownCluster;

/// What the querier on one connection announced.
pub(super) struct AnnouncedAt<'a> {
    pub(super) address: &'a str,
    pub(super) clusters: Vec<KnownCluster>,
}

/// Two connections of an entry that led to different clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MixedAddresses {
    addresses: [String; 2],
    /// What is wrong, and what helps.
    pub(crate) message: Arc<str>,
}

impl AnnouncedAt<'_> {
    /// Returns the clusters whose identity is known.
    fn identified(&self) -> impl Iterator<Item = &KnownCluster> {
        self.clusters.iter().filter(|known| known.ready && !known.is_assumed())
    }

    fn has(&self, cluster: &KnownCluster) -> bool {
        self.identified().any(|known| known.uuid == cluster.uuid)
    }

    /// Returns a cluster of this querier that would vanish if `other` were read instead.
    pub(super) fn missing_at(&self, other: &Self) -> Option<&KnownCluster> {
        other.identified().next()?;
        // Queriers over the same clusters reload their lists at different times, so only an own cluster must be at both.
        let shares_any = self.identified().any(|known| other.has(known));
        self.identified().find(|known| !other.has(known) && (known.path.len() == 1 || !shares_any))
    }
}

/// Returns what is wrong with the addresses that are `listed`, given the announcements of one round and the `earlier` finding.
pub(super) fn compare(
    listed: &[String],
    announced: &[AnnouncedAt<'_>],
    earlier: Option<MixedAddresses>,
) -> Option<MixedAddresses> {
    let mut pairs = announced.iter().flat_map(|one| announced.iter().map(move |other| (one, other)));
    let Some((one, other, missing)) =
        pairs.find_map(|(one, other)| Some((one, other, one.missing_at(other)?)))
    else {
        // A cluster that has stopped answering is still missing from the answers.
        let is_silent = |address: &String| announced.iter().all(|one| one.address != address);
        return earlier.filter(|MixedAddresses { addresses, .. }| {
            addresses.iter().all(|address| listed.contains(address)) && addresses.iter().any(is_silent)
        });
    };
    let message = format!(
        "its addresses lead to different clusters, and only one is read: {} is at {}, but not on a connection to {}: give each \
         cluster an entry of its own",
        quote(missing.title()),
        one.address,
        other.address
    );
    Some(MixedAddresses {
        addresses: [one.address.to_owned(), other.address.to_owned()],
        message: message.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sources::known::Presence;

    /// A name that begins with `>` is that of a cluster which the querier only passes on. One with a `/` is assumed.
    fn announced<'a>(address: &'a str, names: &[&str]) -> AnnouncedAt<'a> {
        let cluster = |name: &&str| KnownCluster {
            presence: if name.contains('/') {
                Presence::Assumed { reason: "gone".into() }
            } else {
                Presence::Live
            },
            uuid: name.trim_start_matches('>').to_owned(),
            ready: true,
            path: vec![String::new(); 1 + usize::from(name.starts_with('>'))],
            ..KnownCluster::default()
        };
        AnnouncedAt { address, clusters: names.iter().map(cluster).collect() }
    }

    #[test]
    fn addresses_are_mixed_when_a_cluster_would_vanish() {
        let cases: [(&[&str], &[&str], bool); 8] = [
            (&["eu"], &["eu"], false),
            (&["eu"], &["us"], true),
            (&["eu"], &[], false),
            (&["eu", ">us"], &["us"], true),
            (&["eu", ">us"], &["us", ">eu"], false),
            (&[">eu"], &[">eu", ">us"], false),
            (&[">eu"], &[">us"], true),
            (&[">one/eu"], &[">other/eu"], false),
        ];
        for (first, second, expected) in cases {
            let mixed = compare(&[], &[announced("a", first), announced("b", second)], None);
            assert_eq!(mixed.is_some(), expected, "{first:?} {second:?}");
        }
    }

    #[test]
    fn a_finding_lasts_until_both_addresses_agree_or_one_is_removed() {
        let listed = ["a".to_owned(), "b".to_owned()];
        let mixed = compare(&listed, &[announced("a", &["eu"]), announced("b", &["us"])], None);
        assert_eq!(compare(&listed, &[announced("a", &["eu"])], mixed.clone()), mixed);
        assert_eq!(compare(&listed[..1], &[announced("a", &["eu"])], mixed.clone()), None);
        assert_eq!(compare(&listed, &[announced("a", &["eu"]), announced("b", &["eu"])], mixed), None);
    }
}
