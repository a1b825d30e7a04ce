//! Grants: who has which rights for which tenants. They add up, separately for each right. Pure.

use std::collections::{BTreeSet, HashMap};

/// What a caller may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Query, and list targets, rules, alerts and silences.
    Read,
    /// Push samples and post alerts.
    Write,
    /// Create, change and expire silences.
    Silence,
    /// Upload and delete rule groups through the ruler API.
    Rules,
    /// Everything that concerns the cluster itself.
    Admin,
}

impl Right {
    pub(crate) const ALL: [Self; 5] = [Self::Read, Self::Write, Self::Silence, Self::Rules, Self::Admin];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Silence => "silence",
            Self::Rules => "rules",
            Self::Admin => "admin",
        }
    }
}

/// Whom a grant is for. An issuer is given by its name in the file.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Grantee {
    Anonymous,
    User(String),
    /// In lower-case hexadecimal.
    TokenHash(String),
    Certificate(String),
    Group {
        issuer: String,
        group: String,
    },
    Subject {
        issuer: String,
        subject: String,
    },
    /// Either part may be `*`.
    ServiceAccount {
        issuer: String,
        namespace: String,
        name: String,
    },
}

/// The tenants of a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GrantedTenants {
    Listed(Vec<String>),
    All,
    /// That of a service account's namespace.
    Own,
    /// Any, but the request must name them.
    ByHeader,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    /// What logs call the holder of a token; may be empty.
    pub(crate) name: String,
    pub(crate) tenants: GrantedTenants,
    pub(crate) rights: Vec<Right>,
}

/// All grants, by grantee, so that a request costs the same however many there are.
pub(crate) type Grants = HashMap<Grantee, Vec<Grant>>;

/// The tenants for which a caller has one right.
#[derive(Debug, Default)]
pub(crate) struct AllowedTenants<'a> {
    pub(crate) is_all: bool,
    pub(crate) is_any_by_header: bool,
    pub(crate) listed: BTreeSet<&'a str>,
}

impl<'a> AllowedTenants<'a> {
    /// Adds up grants. `own` is the tenant of a service account's namespace.
    pub(crate) fn from_grants(grants: &[&'a Grant], right: Right, own: Option<&'a str>) -> Self {
        let mut allowed = Self::default();
        for grant in grants.iter().filter(|grant| grant.rights.contains(&right)) {
            match &grant.tenants {
                GrantedTenants::Listed(names) => allowed.listed.extend(names.iter().map(String::as_str)),
                GrantedTenants::All => allowed.is_all = true,
                GrantedTenants::Own => allowed.listed.extend(own),
                GrantedTenants::ByHeader => allowed.is_any_by_header = true,
            }
        }
        allowed
    }

    pub(crate) fn has(&self, tenant: &str) -> bool {
        self.is_all || self.is_any_by_header || self.listed.contains(tenant)
    }
}
