//! Errors of scraping; messages are those of Prometheus where it has one.

use http_client::HttpClientError;
use scrape::ParseError;

use crate::collect::reading::VALUE_BYTES_MAX;

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
pub enum ScraperError {
    /// A limit of the configuration is zero.
    #[error("{0}")]
    BadConfig(String),
    /// The request failed, or the response was interrupted.
    #[error(transparent)]
    Http(#[from] HttpClientError),
    /// The target did not respond within the scrape timeout.
    #[error("Get {url:?}: context deadline exceeded")]
    Timeout {
        /// URL of the request.
        url: String,
    },
    /// The response status is not 200.
    #[error("server returned HTTP status {0}")]
    Status(http::StatusCode),
    /// The response exceeds the size limit of the job.
    #[error("body size limit exceeded")]
    BodyTooLarge,
    /// The compression of the response is unknown or damaged.
    #[error("{0}")]
    Encoding(String),
    /// The response has no supported format.
    #[error("{0}")]
    ContentType(scrape::ContentTypeError),
    /// A malformed line.
    #[error(transparent)]
    Parse(#[from] ParseError),
    /// Compressed bodies of this and other targets became too large together.
    #[error(
        "no memory to decompress the body: all scrape bodies together exceed their limit: give the scraper more memory"
    )]
    NoRoomForBody,
    /// The body alone is larger than the memory for all bodies, in bytes.
    #[error("body size limit exceeded: the scraper has {0} bytes for all bodies: give it more memory")]
    BodyExceedsMemory(usize),
    /// Reading the samples took too long.
    #[error("reading the body took longer than the scrape timeout")]
    TooSlow,
    /// There is no memory for the new series of a converted histogram, which cannot be stored without them.
    #[error("no memory for the parts of new histograms")]
    NoRoomForSeries,
    /// More samples than the job allows.
    #[error("sample limit exceeded")]
    SampleLimit,
    /// The monitor's tenant writes faster than its limit allows.
    #[error("{0}")]
    TenantRate(String),
    /// A native histogram exceeds the bucket limit of the job, even at the coarsest resolution.
    #[error("histogram bucket limit exceeded")]
    BucketLimit,
    /// The native histograms and exemplars of one scrape take too much memory.
    #[error(
        "native histograms and exemplars take more than the {VALUE_BYTES_MAX} bytes allowed for a scrape: drop some with metric_relabel_configs, or set native_histogram_bucket_limit"
    )]
    ValuesTooLarge,
    /// More targets than the job allows.
    #[error("target_limit exceeded (number of targets: {found}, limit: {limit})")]
    TargetLimit {
        /// Number of discovered targets.
        found: usize,
        /// Maximum number of targets.
        limit: u64,
    },
    /// The labels of a series are invalid.
    #[error("{0}")]
    Labels(String),
    /// A series' labels are more or longer than the job allows.
    #[error("{0}")]
    LabelLimit(String),
    /// A task of the scraper failed.
    #[error("{0}")]
    Internal(String),
}
