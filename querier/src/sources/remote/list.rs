//! Unpacks the lists that another cluster sends: labels, series, metadata, exemplars, rules and targets.

use std::fmt::Display;

use bytes::Bytes;
use model::ErrorKind;
use proto::clusters::Packed;
use proto::pack::{PackableMessage, UnpackError, unpack_bytes};
use proto::weight::{WeightError, check_list};
use service::WorkLength;

/// Maximum size of a list once it is decompressed. Requests for lists have no memory budget, so this is what a store of
/// this cluster may send too.
const LIST_BYTES_MAX: u64 = proto::connect::MESSAGE_BYTES_MAX as u64;

/// Lists up to this size are decompressed in place: that is quicker than waking another thread.
const INLINE_UNPACK_BYTES_MAX: u64 = 128 << 10;

/// Decompresses and decodes a list.
///
/// # Errors
/// The kind and the text of an error, if the list is too large or malformed.
pub(super) async fn unpack_list<M: PackableMessage>(packed: Packed) -> Result<M, (ErrorKind, String)> {
    if packed.size > LIST_BYTES_MAX {
        let text = format!(
            "a list of more than {} MiB: select less, set a limit, or ask that cluster itself",
            LIST_BYTES_MAX >> 20
        );
        return Err((ErrorKind::LimitExceeded, text));
    }
    let size = WorkLength::short_if(packed.size.max(packed.zstd.len() as u64) <= INLINE_UNPACK_BYTES_MAX);
    let list = size.run_in(storage::WorkPool::People, move || decode_list::<M>(&packed)).await;
    list.map_err(|error| (ErrorKind::Internal, format!("decompression failed: {error}")))?
}

fn decode_list<M: PackableMessage>(packed: &Packed) -> Result<M, (ErrorKind, String)> {
    let bytes = unpack_bytes(packed).map_err(malformed)?;
    check_list::<M>(&bytes).map_err(|error| match error {
        WeightError::TooLarge => (ErrorKind::LimitExceeded, error.to_string()),
        WeightError::Malformed(_) => malformed(error),
    })?;
    M::decode(Bytes::from(bytes)).map_err(|error| malformed(UnpackError::Message(error)))
}

fn malformed(error: impl Display) -> (ErrorKind, String) {
    (ErrorKind::Corrupt, format!("malformed response: {error}"))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use proto::pack::{pack, pack_bytes};
    use proto::scrape::TargetsResponse;
    use proto::store::StringsResponse;

    use super::*;

    fn list(count: usize) -> StringsResponse {
        StringsResponse { values: vec!["x".repeat(1000); count], ..StringsResponse::default() }
    }

    #[test]
    fn a_small_list_needs_no_other_thread() {
        // There is no runtime here that could lend one.
        assert_eq!(unpack_list::<StringsResponse>(pack(&list(10))).now_or_never(), Some(Ok(list(10))));
    }

    #[tokio::test]
    async fn a_short_list_of_very_many_empty_entries_is_refused() {
        let packed = pack_bytes(&[0x0a_u8, 0].repeat(2_000_000));
        let refused = unpack_list::<TargetsResponse>(packed).await;
        assert_eq!(refused.err().map(|(kind, _)| kind), Some(ErrorKind::LimitExceeded));
    }

    #[tokio::test]
    async fn a_list_is_unpacked_up_to_the_limit() {
        let packed = pack(&list(200));
        assert_eq!(unpack_list::<StringsResponse>(packed.clone()).await, Ok(list(200)));
        for (size, expected) in [(LIST_BYTES_MAX + 1, ErrorKind::LimitExceeded), (10, ErrorKind::Corrupt)] {
            let refused = unpack_list::<StringsResponse>(Packed { size, ..packed.clone() }).await;
            assert_eq!(refused.map_err(|(kind, _)| kind), Err(expected));
        }
    }
}
