//! The language apart from its evaluation: parsing and formatting.

mod formatting;
mod mutations;
mod parser_corpus;
mod properties;
