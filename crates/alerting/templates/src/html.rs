//! Contextual escaping: how a value must be escaped depends on the part of the HTML text that contains its action.
//!
//! [`HtmlContext`] follows the text of a template piece by piece, so that it knows at each action where it is. Actions
//! are allowed between tags, in quoted attributes, in URLs and in CSS; `check` refuses all others before anything runs:
//! scripts, tags, attributes without quotes. Comments are left out of the result, as Go's `html/template` does.

mod check;
mod context;
mod css;
mod error;
mod escape;

pub(crate) use self::check::check;
pub(crate) use self::context::HtmlContext;
pub(crate) use self::escape::escape;
