//! AWS credentials for the bucket, `sigv4`, SNS and EC2 discovery, from AWS's own SDK.
//!
//! An [`AwsIdentity`] says whose credentials are wanted; [`AwsCredentials`] fetches, caches and renews them.
//!
//! Not here: signing, which `object_store` does.

mod cache;
mod sources;
mod transport;

pub use cache::{AwsCredentials, AwsCredentialsError, clean_key};
pub use sources::{AssumedRole, AwsIdentity, default_region};
pub use transport::{StsTransport, TransportError};
