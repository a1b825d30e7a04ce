//! Tests of templates as rules and notifications use them.

mod html;
mod limits;
mod reference;
pub(crate) mod sample;
