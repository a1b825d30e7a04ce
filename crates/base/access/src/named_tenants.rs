//! The tenants that a request names where no access file gives them a meaning.

use std::collections::BTreeSet;

use http::HeaderMap;

use crate::TENANT_HEADERS;

/// What clients of Mimir, Cortex and Thanos send where there are no tenants. Some cannot leave the header out.
const PLACEHOLDERS: [&str; 4] = ["", "anonymous", "default-tenant", "fake"];
/// How much of a name counts. Mimir allows 150 bytes.
const NAME_CHARACTERS_MAX: usize = 256;

/// Returns the names in the tenant headers, without placeholders. Any text is a name, since no sender is refused for its only one.
pub fn list_named_tenants(headers: &HeaderMap) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for value in TENANT_HEADERS.iter().flat_map(|header| headers.get_all(*header)) {
        let text = String::from_utf8_lossy(value.as_bytes());
        let named = text.split('|').map(str::trim).filter(|name| !PLACEHOLDERS.contains(name));
        names.extend(named.map(|name| name.chars().take(NAME_CHARACTERS_MAX).collect()));
    }
    names
}
