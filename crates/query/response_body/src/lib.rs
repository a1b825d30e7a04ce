//! Writes large responses while the client reads them, so that their text is never in memory as a whole.
//!
//! [`streamed()`] advances an iterator of messages as they are read. [`ResponseBody`] makes such an iterator from ordinary loops over
//! borrowed data.

mod parts;
mod streamed;

pub use parts::{BodyParts, PART_BYTES, PartSender, ResponseBody, compress_parts, stream_parts};
pub use streamed::streamed;
