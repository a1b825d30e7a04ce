//! What is declared about a route besides its handler: path, access rule and description.

/// What a route does, which decides who may call it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reports health or readiness; the only kind that needs no credentials.
    Probe,
    /// Only reads, even by `POST`.
    Read,
    /// Changes something by any method but `GET`.
    Write,
    /// Like `Write`, and its handler refuses unless a flag enables it.
    Admin,
}

/// A parameter of the query string or form, with its name.
#[derive(Clone, Copy, Debug)]
pub enum Parameter {
    /// Any string.
    Text(&'static str),
    /// A string that may be given several times.
    Texts(&'static str),
    /// Unix seconds or RFC 3339.
    Time(&'static str),
    /// An integer, 0 or more.
    Count(&'static str),
}

/// The body of a successful response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// An object in Prometheus's envelope.
    Object,
    /// An array in the envelope.
    List,
    /// An array of strings in the envelope.
    ListOfTexts,
    /// A string in the envelope.
    Text,
    /// Lines of JSON.
    Lines,
    /// Only status 204.
    Nothing,
    /// Defined by another protocol, which the summary names.
    Other,
}

/// A route without its handler.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Endpoint {
    /// In axum's syntax, without the route prefix.
    pub path: &'static str,
    /// The rule that the server's guard applies.
    pub access: Access,
    /// One line for the OpenAPI document and the manual.
    pub summary: &'static str,
    /// Parameters that must be given.
    pub required: &'static [Parameter],
    /// Parameters that may be given.
    pub optional: &'static [Parameter],
}

impl Endpoint {
    /// Declares an endpoint without parameters.
    pub const fn new(access: Access, path: &'static str, summary: &'static str) -> Self {
        Self { path, access, summary, required: &[], optional: &[] }
    }

    /// Sets the parameters that must be given.
    pub const fn requires(self, required: &'static [Parameter]) -> Self {
        Self { required, ..self }
    }

    /// Sets the parameters that may be given.
    pub const fn accepts(self, optional: &'static [Parameter]) -> Self {
        Self { optional, ..self }
    }
}
