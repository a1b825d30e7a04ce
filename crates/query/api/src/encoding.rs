//! How values are written for clients: results (`json_writer`), fields of status pages (`as_json`), and names (`escape`).

pub(crate) mod as_json;
pub(crate) mod escape;
pub(crate) mod json_writer;
