//! The objects that an object referred to when its targets were made: the targets are rebuilt when any of them changes.

use std::sync::Arc;

use super::metadata::{LabelMetadata, OwnerMetadata, PodMetadata};

/// The other objects whose labels an object's targets have.
#[derive(Clone, Default)]
pub(crate) struct RelatedObjects {
    pub(crate) namespace: Option<Arc<LabelMetadata>>,
    pub(crate) service: Option<Arc<LabelMetadata>>,
    /// The node of each endpoint, or of the pod.
    pub(crate) nodes: Vec<Option<Arc<LabelMetadata>>>,
    /// The zone of each of those nodes.
    pub(crate) zones: Vec<Option<Arc<String>>>,
    /// The pod of each endpoint.
    pub(crate) pods: Vec<Option<Arc<PodMetadata>>>,
    /// The replica set or the job that made each of the pods, or a pod that has targets of its own.
    pub(crate) makers: Vec<Option<Arc<OwnerMetadata>>>,
}

impl RelatedObjects {
    /// Returns the zone of an endpoint, or of the pod; empty if it is unknown.
    pub(crate) fn zone(&self, index: usize) -> &str {
        self.zones.get(index).and_then(Option::as_deref).map_or("", String::as_str)
    }

    /// Returns whether these are the same objects, unchanged.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        same(self.namespace.as_ref(), other.namespace.as_ref())
            && same(self.service.as_ref(), other.service.as_ref())
            && all_same(&self.nodes, &other.nodes)
            && self.zones == other.zones
            && all_same(&self.pods, &other.pods)
            && all_same(&self.makers, &other.makers)
    }
}

fn same<T>(one: Option<&Arc<T>>, other: Option<&Arc<T>>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => Arc::ptr_eq(one, other),
        (None, None) => true,
        _ => false,
    }
}

fn all_same<T>(one: &[Option<Arc<T>>], other: &[Option<Arc<T>>]) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one.as_ref(), other.as_ref()))
}
