//! What is declared about a route besides its handler: path, access rule and description.

/// What a route does, which decides who may call it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reports health or readiness; the only kind that needs no credentials.
    Probe,
    /// Only reads, even by `POST`. Its handler shows a tenant only what that may see.
    Read,
    /// Only reads, and shows something of all tenants.
    ReadAll,
    /// Only reads, and shows the cluster's configuration or state.
    Inspect,
    /// Stops one of the caller's queries.
    Cancel,
    /// Writes samples or alerts by any method but `GET`, which is like `Read`.
    Write,
    /// Like `Write`, for silences.
    Silence,
    /// Like `Write`, for the groups of the ruler API.
    Rules,
    /// Changes the cluster, and its handler refuses unless a flag enables it.
    Admin,
}

impl Access {
    /// Returns the name that the OpenAPI document and the manual use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Probe => "probe",
            Self::Read => "read",
            Self::ReadAll => "read all",
            Self::Inspect => "inspect",
            Self::Cancel => "cancel",
            Self::Write => "write",
            Self::Silence => "silence",
            Self::Rules => "rules",
            Self::Admin => "admin",
        }
    }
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
