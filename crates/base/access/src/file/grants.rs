//! Reads the section `grants`.

use std::collections::BTreeSet;

use config::schema::{ConfigErrors, KeyPath, Section, SpannedText, given};
use config::{YamlTree, section};
use model::labels::quote;

use crate::grants::{Grant, GrantedTenants, Grantee, Grants, Right};
use crate::tenants::{NAME_RULE, Tenants, is_tenant_name};

/// The length of a SHA-256 in hexadecimal.
const HASH_DIGITS: usize = 64;

section! {
    /// One of `grants`.
    GrantKeys {
        user: SpannedText,
        token_sha256: SpannedText,
        name: SpannedText,
        certificate: SpannedText,
        anonymous: bool,
        issuer: SpannedText,
        group: SpannedText,
        subject: SpannedText,
        service_accounts: SpannedText,
        tenants: YamlTree,
        may: Vec<SpannedText>,
    }
}

/// Why the grantee or the tenants of a grant are refused.
#[derive(Debug, thiserror::Error)]
enum GrantError {
    #[error("the issuer {} is not listed under issuers", quote(.name))]
    UnknownIssuer { name: String },
    #[error("issuer is missing: name one of issuers")]
    MissingIssuer,
    #[error("an issuer needs one of group, subject and service_accounts")]
    OnlyIssuer,
    #[error(
        "expected exactly one of user, token_sha256, certificate, anonymous, group, subject and service_accounts"
    )]
    NotOneGrantee,
    #[error("service_accounts is {}, expected namespace:name, each a whole name or *", quote(.accounts))]
    ServiceAccounts { accounts: String },
    #[error("token_sha256 is not 64 hexadecimal digits: write what `printf %s TOKEN | sha256sum` prints")]
    TokenHash,
    #[error("{} is not the name of a tenant, {NAME_RULE}", quote(.name))]
    TenantName { name: String },
    #[error("{} is a value of the tenant {}: name that", quote(.name), quote(.owner))]
    TenantValue { name: String, owner: String },
    #[error("expected names: put numbers and words like yes in quotes")]
    NotText,
    #[error("expected a list like [payments], or one of all, own and by_header")]
    NotList,
}

pub(super) fn build(
    raw: Option<Vec<Option<GrantKeys>>>,
    tenants: &Tenants,
    issuers: &BTreeSet<String>,
    errors: &mut ConfigErrors,
) -> Grants {
    let path = KeyPath::root().key("grants");
    let items = errors.items(&path, raw, "grant");
    if items.is_empty() {
        // This is also what a file looks like while it is being written.
        errors.add(
            &path,
            "missing: nobody could do anything; write one like {user: me, tenants: all, may: [read, admin]}",
        );
    }
    let mut grants = Grants::new();
    for (path, raw) in items {
        raw.report(&path, errors);
        let grantee = grantee(&raw, issuers).map_err(|error| errors.add(&path, error.to_string())).ok();
        let granted = granted(raw.tenants.as_ref(), tenants)
            .map_err(|error| errors.add(&path.key("tenants"), error.to_string()))
            .ok();
        let rights = rights(raw.may.as_deref().unwrap_or_default(), &path.key("may"), errors);
        let Some((grantee, tenants)) = grantee.zip(granted) else { continue };
        if rights.contains(&Right::Admin) && tenants != GrantedTenants::All {
            errors.add(&path.key("may"), "admin concerns all tenants: write tenants: all, or leave it out");
        }
        if tenants == GrantedTenants::Own && !matches!(grantee, Grantee::ServiceAccount { .. }) {
            errors.add(&path.key("tenants"), "own is the namespace of a service account: list the tenants");
        }
        grants.entry(grantee).or_default().push(Grant {
            name: given(raw.name).unwrap_or_default(),
            tenants,
            rights,
        });
    }
    grants
}

fn grantee(raw: &GrantKeys, issuers: &BTreeSet<String>) -> Result<Grantee, GrantError> {
    let text = |value: &Option<SpannedText>| given(value.clone());
    let issuer = || match text(&raw.issuer) {
        Some(name) if issuers.contains(&name) => Ok(name),
        Some(name) => Err(GrantError::UnknownIssuer { name }),
        None => Err(GrantError::MissingIssuer),
    };
    let of_issuer = [
        text(&raw.group).map(|group| Ok(Grantee::Group { issuer: issuer()?, group })),
        text(&raw.subject).map(|subject| Ok(Grantee::Subject { issuer: issuer()?, subject })),
        text(&raw.service_accounts).map(|accounts| service_account(issuer()?, &accounts)),
    ];
    if text(&raw.issuer).is_some() && of_issuer.iter().all(Option::is_none) {
        return Err(GrantError::OnlyIssuer);
    }
    let others = [
        text(&raw.user).map(|user| Ok(Grantee::User(user))),
        text(&raw.token_sha256).map(|hash| token_hash(&hash)),
        text(&raw.certificate).map(|name| Ok(Grantee::Certificate(name))),
        (raw.anonymous == Some(true)).then_some(Ok(Grantee::Anonymous)),
    ];
    let mut found = of_issuer.into_iter().chain(others).flatten();
    match (found.next(), found.next()) {
        (Some(grantee), None) => grantee,
        _ => Err(GrantError::NotOneGrantee),
    }
}

fn service_account(issuer: String, accounts: &str) -> Result<Grantee, GrantError> {
    let is_part = |part: &str| part == "*" || !(part.is_empty() || part.contains(['*', ':']));
    match accounts.split_once(':') {
        Some((namespace, name)) if is_part(namespace) && is_part(name) => {
            Ok(Grantee::ServiceAccount { issuer, namespace: namespace.to_owned(), name: name.to_owned() })
        }
        _ => Err(GrantError::ServiceAccounts { accounts: accounts.to_owned() }),
    }
}

/// The message does not repeat the text, which may be the token itself.
fn token_hash(hash: &str) -> Result<Grantee, GrantError> {
    if hash.len() != HASH_DIGITS || !hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(GrantError::TokenHash);
    }
    Ok(Grantee::TokenHash(hash.to_ascii_lowercase()))
}

fn granted(raw: Option<&YamlTree>, tenants: &Tenants) -> Result<GrantedTenants, GrantError> {
    let name = |item: &YamlTree| match item {
        YamlTree::Text(name) if !is_tenant_name(name) => Err(GrantError::TenantName { name: name.clone() }),
        YamlTree::Text(name) if tenants.values(name).is_empty() => {
            Err(GrantError::TenantValue { name: name.clone(), owner: tenants.owners[name].clone() })
        }
        YamlTree::Text(name) => Ok(name.clone()),
        _ => Err(GrantError::NotText),
    };
    match raw {
        Some(YamlTree::Text(word)) if word == "all" => Ok(GrantedTenants::All),
        Some(YamlTree::Text(word)) if word == "own" => Ok(GrantedTenants::Own),
        Some(YamlTree::Text(word)) if word == "by_header" => Ok(GrantedTenants::ByHeader),
        Some(YamlTree::List(items)) if !items.is_empty() => {
            items.iter().map(name).collect::<Result<_, _>>().map(GrantedTenants::Listed)
        }
        _ => Err(GrantError::NotList),
    }
}

fn rights(raw: &[SpannedText], path: &KeyPath, errors: &mut ConfigErrors) -> Vec<Right> {
    const KNOWN: &str = "read, write, silence, rules and admin";
    if raw.is_empty() {
        errors.add(path, format!("missing: list some of {KNOWN}"));
    }
    let right = |text: &str| {
        let known = Right::ALL.into_iter().find(|right| right.as_str() == text);
        known.ok_or_else(|| format!("{} is not a right, expected one of {KNOWN}", quote(text)))
    };
    raw.iter().filter_map(|text| errors.convert(path, Some(text), right)).collect()
}
