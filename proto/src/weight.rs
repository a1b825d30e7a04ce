//! Refuses lists that would take too much memory once decoded. A message is decoded before its memory can be
//! reserved, and other clusters and Thanos stores send them.
//!
//! The shapes follow the .proto files: a new repeated field of a list needs an entry here. Other messages are not weighed.

use std::any::TypeId;

use bytes::Bytes;
use model::protobuf::{FieldError, FieldShape};

use crate::connect::MESSAGE_BYTES_MAX;
use crate::{clusters, rules, scrape, store, thanos};

/// Maximum decoded size of a list. The largest message fits unless its entries are only a few bytes long.
pub const LIST_DECODED_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;
/// Decoded size of a warning without its text: it is copied with the name of its source.
pub const WARNING_BYTES: usize = 256;

/// A list must not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WeightError {
    /// It would take more than [`LIST_DECODED_BYTES_MAX`].
    #[error(
        "a list takes more than the {LIST_DECODED_BYTES_MAX} bytes allowed once it is decoded: select less"
    )]
    TooLarge,
    /// It cannot be weighed to its end.
    #[error("a message is malformed: {0}")]
    Malformed(FieldError),
}

static TEXT: FieldShape = FieldShape::Flat { bytes: size_of::<String>() };
static WARNING: FieldShape = FieldShape::Flat { bytes: WARNING_BYTES };
static MAP_ENTRY: FieldShape = FieldShape::Flat { bytes: size_of::<(String, String)>() };
static LABEL_SET: FieldShape = FieldShape::Flat { bytes: size_of::<Bytes>() };
static SERVED: FieldShape = FieldShape::Flat { bytes: size_of::<store::Served>() };

static PACKED_LIST: FieldShape = FieldShape::Message { bytes: 0, fields: &[(2, &WARNING)] };
static STRINGS_LIST: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &TEXT), (2, &SERVED)] };
static SERIES_LIST: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &LABEL_SET), (2, &SERVED)] };
static METADATA_LIST: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &METADATA), (2, &SERVED)] };
static METADATA: FieldShape = FieldShape::Flat { bytes: size_of::<store::Metadata>() };

static EXEMPLARS_LIST: FieldShape =
    FieldShape::Message { bytes: 0, fields: &[(1, &SERIES_EXEMPLARS), (2, &SERVED)] };
static SERIES_EXEMPLARS: FieldShape =
    FieldShape::Message { bytes: size_of::<store::SeriesExemplars>(), fields: &[(2, &EXEMPLAR)] };
static EXEMPLAR: FieldShape = FieldShape::Flat { bytes: size_of::<store::Exemplar>() };

static CARDINALITY_LIST: FieldShape = FieldShape::Message {
    bytes: 0,
    fields: &[(6, &NAME_COUNT), (7, &LABEL_COUNT), (8, &NAME_COUNT), (9, &SERVED)],
};
static NAME_COUNT: FieldShape = FieldShape::Flat { bytes: size_of::<store::NameCount>() };
static LABEL_COUNT: FieldShape = FieldShape::Flat { bytes: size_of::<store::LabelCount>() };

static GROUPS_LIST: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &GROUP)] };
static GROUP: FieldShape = FieldShape::Message { bytes: size_of::<rules::Group>(), fields: &[(8, &RULE)] };
static RULE: FieldShape = FieldShape::Message {
    bytes: size_of::<rules::Rule>(),
    fields: &[(4, &MAP_ENTRY), (11, &MAP_ENTRY), (12, &ALERT), (14, &TEXT), (15, &TEXT)],
};
static ALERT: FieldShape =
    FieldShape::Message { bytes: size_of::<rules::Alert>(), fields: &[(2, &MAP_ENTRY)] };

static TARGETS_LIST: FieldShape =
    FieldShape::Message { bytes: 0, fields: &[(1, &TARGET), (2, &DROPPED_TARGET), (3, &MAP_ENTRY)] };
static TARGET: FieldShape =
    FieldShape::Message { bytes: size_of::<scrape::Target>(), fields: &[(2, &MAP_ENTRY), (3, &MAP_ENTRY)] };
static DROPPED_TARGET: FieldShape =
    FieldShape::Message { bytes: size_of::<scrape::DroppedTarget>(), fields: &[(2, &MAP_ENTRY)] };

static THANOS_STRINGS_LIST: FieldShape =
    FieldShape::Message { bytes: 0, fields: &[(1, &TEXT), (2, &WARNING)] };
static THANOS_SERIES_LIST: FieldShape =
    FieldShape::Message { bytes: 0, fields: &[(1, &THANOS_SERIES), (4, &THANOS_BATCH)] };
static THANOS_BATCH: FieldShape = FieldShape::Message { bytes: 0, fields: &[(1, &THANOS_SERIES)] };
static THANOS_SERIES: FieldShape = FieldShape::Message {
    bytes: size_of::<thanos::Series>(),
    fields: &[(1, &THANOS_LABEL), (2, &THANOS_CHUNK)],
};
static THANOS_LABEL: FieldShape = FieldShape::Flat { bytes: size_of::<thanos::Label>() };
static THANOS_CHUNK: FieldShape = FieldShape::Flat { bytes: size_of::<thanos::AggrChunk>() };

/// Checks that an encoded message of type `M` is not too large once decoded, if `M` is a list.
///
/// # Errors
/// [`WeightError`] when it must not be decoded.
pub fn check_list<M: 'static>(encoded: &[u8]) -> Result<(), WeightError> {
    let Some(shape) = list_shape(TypeId::of::<M>()) else { return Ok(()) };
    let bytes = shape.weigh(encoded, LIST_DECODED_BYTES_MAX).map_err(WeightError::Malformed)?;
    if bytes > LIST_DECODED_BYTES_MAX { Err(WeightError::TooLarge) } else { Ok(()) }
}

/// Returns the shape of a list. It goes by the type's id because the generated code has one codec for all messages.
fn list_shape(message: TypeId) -> Option<&'static FieldShape> {
    let lists = [
        (TypeId::of::<clusters::ListResponse>(), &PACKED_LIST),
        (TypeId::of::<store::StringsResponse>(), &STRINGS_LIST),
        (TypeId::of::<store::SeriesResponse>(), &SERIES_LIST),
        (TypeId::of::<store::MetadataResponse>(), &METADATA_LIST),
        (TypeId::of::<store::ExemplarsResponse>(), &EXEMPLARS_LIST),
        (TypeId::of::<store::CardinalityResponse>(), &CARDINALITY_LIST),
        (TypeId::of::<rules::GroupsResponse>(), &GROUPS_LIST),
        (TypeId::of::<scrape::TargetsResponse>(), &TARGETS_LIST),
        (TypeId::of::<thanos::LabelNamesResponse>(), &THANOS_STRINGS_LIST),
        (TypeId::of::<thanos::LabelValuesResponse>(), &THANOS_STRINGS_LIST),
        (TypeId::of::<thanos::SeriesResponse>(), &THANOS_SERIES_LIST),
    ];
    lists.into_iter().find(|(list, _)| *list == message).map(|(_, shape)| shape)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// Returns by how many bytes a list grows when it is decoded.
    fn growth<M: Message + 'static>(list: &M) -> usize {
        let encoded = list.encode_to_vec();
        let shape = list_shape(TypeId::of::<M>()).expect("a list");
        shape.weigh(&encoded, usize::MAX).expect("a valid message") - encoded.len()
    }

    #[test]
    fn empty_entries_are_weighed_at_every_depth() {
        let strings = store::StringsResponse { values: vec![String::new(); 3], ..Default::default() };
        assert_eq!(growth(&strings), 3 * size_of::<String>());

        let rule = rules::Rule { alerts: vec![rules::Alert::default(); 3], ..Default::default() };
        let groups = vec![rules::Group { rules: vec![rule], ..Default::default() }];
        let expected = size_of::<rules::Group>() + size_of::<rules::Rule>() + 3 * size_of::<rules::Alert>();
        assert_eq!(growth(&rules::GroupsResponse { groups, ..Default::default() }), expected);

        let series = thanos::Series { labels: Vec::new(), chunks: vec![thanos::AggrChunk::default(); 3] };
        let batch = thanos::series_response::Result::Batch(thanos::SeriesBatch { series: vec![series] });
        let expected = size_of::<thanos::Series>() + 3 * size_of::<thanos::AggrChunk>();
        assert_eq!(growth(&thanos::SeriesResponse { result: Some(batch) }), expected);
    }

    #[test]
    fn a_list_that_is_too_large_or_cannot_be_weighed_is_refused() {
        let check = check_list::<thanos::LabelValuesResponse>;
        let warnings = [0x12_u8, 0].repeat(LIST_DECODED_BYTES_MAX / WARNING_BYTES);
        assert_eq!(check(&warnings), Err(WeightError::TooLarge));
        assert_eq!(check(&warnings[..2000]), Ok(()));
        // An empty group as field 15, which the decoder would skip.
        assert!(matches!(check(&[0x7b, 0x7c]), Err(WeightError::Malformed(_))));
    }
}
