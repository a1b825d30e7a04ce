//! HTTP client with the settings of Prometheus's `http_config`, for scraping and discovery.
//!
//! 1. An [`HttpClientSettings`] has the settings of a configuration section, ready for use: certificates, credentials, proxies.
//! 2. An [`HttpSession`] sends requests to one server at a time over one connection, which it keeps open between requests.
//! 3. An [`HttpPool`] lends sessions to a caller that sends many requests at once.
//!
//! Files with certificates and secrets are read again
//! whenever they are needed, so rotated ones are used at once. Time limits are the caller's: every future can be dropped.

mod assertion;
mod aws;
mod client;
mod connect;
mod credentials;
mod dial;
mod error;
mod oauth2;
mod pool;
mod proxy;
mod session;
mod short_reads;
mod tls;

#[cfg(test)]
mod tests;

pub use aws::aws_endpoint;
pub use client::{HttpClientSettings, read as read_source};
pub use connect::open_stream;
pub use dial::{ByteStream, StreamDialer};
pub use error::{ConnectError, HttpClientError};
pub use pool::{HttpPool, PooledSession};
pub use session::{HttpRequestHead, HttpResponse, HttpSession};
