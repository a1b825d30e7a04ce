//! Tests of templates as rules and notifications use them.

mod answers;
mod html;
mod limits;
mod sample;
