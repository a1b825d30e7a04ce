//! Who calls, and what each caller may do with which tenants. A tenant owns values of one ordinary label.
//!
//! 1. `file` reads `norn.access_file` into an [`AccessPolicy`]: `tenants`, `grants` and issuers.
//! 2. [`AccessControl`] follows that file, and turns the credentials and headers of a request into a [`Caller`]. `jwt` verifies
//!    tokens with the `keys` of their issuers.
//! 3. Handlers restrict what they read and write to the caller's scopes, and count it in the tenant's `account`.
//!
//! Not here: passwords and certificates, which the servers check, and the enforcement itself. Reasons:
//! `docs/design/program.md#tenants`.

mod account;
mod caller;
mod control;
mod file;
mod grants;
mod jwt;
mod keys;
mod named_tenants;
mod rate;
mod refusal;
mod tenants;

pub use account::{TenantLimit, TenantLimits};
pub use caller::{Caller, ForeignValue, NEEDS_ACCESS_FILE, TENANT_HEADERS};
pub use control::{AccessControl, Credentials, Need};
pub use file::{AccessFileError, AccessPolicy};
pub use grants::Right;
pub use named_tenants::list_named_tenants;
pub use refusal::AccessRefusal;
pub use tenants::{FollowedTenants, NamespaceOwner, PLATFORM_VALUE, Tenants, choose_team_label};

/// One tenant may fill one in this many entries of a table that all share, such as that of silences.
pub const TABLE_SHARE: usize = 10;
