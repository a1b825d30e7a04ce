//! What several fuzz targets share.

pub mod queries;

/// Lets the product catch the panics of the library that reads a block's label values. Uncaught ones still end the run.
pub fn allow_caught_panics() {
    let abort = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.location().is_some_and(|location| location.file().contains("/fst-")) {
            abort(panic);
        }
    }));
}

/// Splits bytes into records that each follow their length in two bytes. The last one may be shorter than it claims.
pub fn records(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let record;
        (record, bytes) = rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        Some(record)
    })
}
