//! The warning for a tenant header that no access file gives a meaning.

use std::sync::Once;

use crate::TENANT_HEADERS;

/// Clients send the header with every request, and one line in the log is enough.
static WARNING: Once = Once::new();

/// Logs a warning for the first request of this process that names a tenant.
///
/// `has_header` returns whether the request has a header of that name, in any case.
pub fn warn_of_tenant(has_header: impl Fn(&str) -> bool) {
    if WARNING.is_completed() {
        return;
    }
    if let Some(header) = TENANT_HEADERS.into_iter().find(|name| has_header(name)) {
        WARNING.call_once(|| {
            tracing::warn!(
                header,
                "tenant header ignored: all clients write and read the same series; give teams their own with norn.access_file"
            );
        });
    }
}
