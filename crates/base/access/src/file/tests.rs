//! Valid and invalid access files.

use super::*;

pub(crate) fn policy(text: impl AsRef<[u8]>) -> Result<AccessPolicy, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("access.yml");
    std::fs::write(&file, text).expect("a file");
    let external = [("cluster".to_owned(), "eu".to_owned())].into();
    AccessPolicy::read(&file, &external, &mut FollowedFiles::default()).map_err(|error| error.to_string())
}

const GRANT: &str = "grants: [{user: a, tenants: all, may: [read]}]";

#[test]
fn errors_name_their_location_and_remedy() {
    let grant = |keys: &str| format!("tenants: {{payments: {{values: [pay]}}}}\ngrants: [{{{keys}}}]");
    for (text, expected) in [
        (String::new(), "grants: missing"),
        (format!("lable: a\n{GRANT}"), "did you mean \"label\"?"),
        (format!("label: cluster\n{GRANT}"), "is an external label"),
        (format!("label:\n{GRANT}"), "label: is empty"),
        (format!("tenants: {{a: {{values: []}}}}\n{GRANT}"), "values: is empty"),
        (format!("label: __name__\n{GRANT}"), "reserved"),
        (
            format!("tenants: {{a: {{values: [x]}}, b: {{values: [x]}}}}\n{GRANT}"),
            "belongs to the tenant \"a\" too",
        ),
        (format!("tenants: {{a: {{values: ['']}}}}\n{GRANT}"), "under shared"),
        (format!("tenants: {{'a|b': }}\n{GRANT}"), "not the name of a tenant"),
        (format!("default_limits: {{running_queries: 0}}\n{GRANT}"), "would refuse everything"),
        (format!("default_limits: {{query_range: 30}}\n{GRANT}"), "write the unit"),
        (format!("issuers: {{a: {{url: 'https://a'}}}}\n{GRANT}"), "issuers.a.audience: missing"),
        (format!("issuers: {{a: {{url: a, audience: n, jwks_file: none}}}}\n{GRANT}"), "No such file"),
        (grant("user: a, anonymous: true, tenants: all, may: [read]"), "exactly one of"),
        (grant("tenants: all, may: [read]"), "exactly one of"),
        (grant("group: g, tenants: all, may: [read]"), "issuer is missing"),
        (grant("issuer: sso, group: g, tenants: all, may: [read]"), "not listed under issuers"),
        (grant("token_sha256: hunter2, tenants: all, may: [read]"), "sha256sum"),
        (grant("user: a, tenants: payments, may: [read]"), "expected a list"),
        (grant("user: a, tenants: [pay], may: [read]"), "is a value of the tenant \"payments\""),
        (grant("user: a, tenants: own, may: [read]"), "namespace of a service account"),
        (grant("user: a, tenants: [a], may: [admin]"), "admin concerns all tenants"),
        (grant("user: a, tenants: [a], may: [reed]"), "is not a right"),
        (grant("user: a, tenants: [a]"), "may: missing"),
    ] {
        let error = policy(&text).expect_err(&text);
        assert!(
            error.contains(expected) && error.contains("access.yml") && !error.contains("hunter2"),
            "{text}: {error}"
        );
    }
}

#[test]
fn a_file_means_the_same_however_it_was_saved() {
    let text = format!(
        "shared: ['']\ntenants:\n  a:\n  b: {{limits: {{query_range: 1d}}}}\ndefault_limits: {{running_queries: 2}}\n{GRANT}\n"
    );
    let clean = policy(&text).expect("a valid file");
    assert_eq!(
        clean.tenants.limits("b").running_queries.zip(clean.tenants.limits("b").query_range_ms),
        Some((2, 86_400_000))
    );
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [format!("\u{feff}---\n{text}").replace('\n', "\r\n").into_bytes(), utf16] {
        let mut read = policy(saved).expect("a valid file");
        std::sync::Arc::make_mut(&mut read.tenants).accounts = clean.tenants.accounts.clone();
        assert_eq!((&read.tenants, &read.grants), (&clean.tenants, &clean.grants));
    }
}
