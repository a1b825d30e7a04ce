//! The region of a bucket when the configuration names none.

use std::time::Duration;

use futures::StreamExt;
use object_store::ClientOptions;
use object_store::aws::resolve_bucket_region;
use object_store::client::{HttpConnector, HttpRequest, HttpRequestBody, ReqwestConnector};
use tracing::warn;

use super::{S3Config, S3Credentials};

/// Timeout of the request for the region.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest response that is read.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Returns the host of an endpoint without its domain, if that is one of AWS's: the usual one, China's or the European Sovereign Cloud's.
pub(super) fn strip_aws_domain(endpoint: &str) -> Option<&str> {
    let host = endpoint.split([':', '/']).next()?;
    [".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu"]
        .iter()
        .find_map(|domain| host.strip_suffix(domain))
}

/// Returns the region that an endpoint of AWS names, like `s3.eu-west-1.amazonaws.com`.
pub(super) fn from_endpoint(endpoint: &str) -> Option<String> {
    let host = strip_aws_domain(endpoint)?;
    let region = host.rsplit('.').next()?.trim_start_matches("s3-").trim_start_matches("fips-");
    // Others are `s3`, `s3-accelerate` and `s3-external-1`.
    let is_region = region.split('-').count() >= 3 && region.ends_with(|c: char| c.is_ascii_digit());
    (is_region && !region.starts_with("external")).then(|| region.to_owned())
}

/// Asks for the region of a bucket, else takes that of the AWS profile; `None` without either (such stores mostly accept any region).
pub(super) fn from_bucket(s3: &S3Config, origin: &str, client: &ClientOptions) -> Option<String> {
    let is_aws = s3.endpoint.split(':').next()?.ends_with(".amazonaws.com");
    let uses_profile = s3.credentials == S3Credentials::Environment;
    let bucket = s3.bucket.clone();
    let client = client.clone();
    let url =
        if s3.virtual_hosted { format!("{origin}/?location") } else { format!("{origin}/{bucket}?location") };
    // The caller may be within a runtime already, which must not be blocked by another one on its thread.
    let requested = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        // The time limit needs the runtime around it from its first moment.
        runtime.block_on(async {
            let response = async {
                if is_aws {
                    resolve_bucket_region(&bucket, &client).await.ok()
                } else {
                    ask(&url, &client).await
                }
            };
            match tokio::time::timeout(RESPONSE_TIMEOUT, response).await.ok().flatten() {
                None if uses_profile => aws_identity::default_region(None).await,
                region => region,
            }
        })
    });
    let region = requested.join().ok().flatten();
    if region.is_none() && is_aws {
        let bucket = &s3.bucket;
        warn!(bucket, "bucket does not report its region: set config.region of the object store");
    }
    region
}

/// Asks a store without credentials. The store refuses, but still reports its region: some in a header of the HEAD
/// response, others in the body.
async fn ask(url: &str, client: &ClientOptions) -> Option<String> {
    let client = ReqwestConnector::default().connect(client).ok()?;
    let request = |method: &str| {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = url.parse().ok()?;
        *request.method_mut() = method.parse().ok()?;
        Some(request)
    };
    let response = client.execute(request("HEAD")?).await.ok()?;
    if let Some(region) = response.headers().get("x-amz-bucket-region") {
        return region.to_str().ok().map(str::to_owned);
    }
    let response = client.execute(request("GET")?).await.ok()?;
    let mut parts = response.into_body().bytes_stream();
    let mut text = Vec::new();
    while let Some(Ok(part)) = parts.next().await {
        text.extend_from_slice(&part);
        if text.len() > RESPONSE_BYTES_MAX {
            return None;
        }
    }
    in_text(&String::from_utf8_lossy(&text))
}

/// Returns the region that the XML of a response names, be it a refusal or not.
fn in_text(text: &str) -> Option<String> {
    ["<Region>", "<LocationConstraint"].iter().find_map(|element| {
        let (_, rest) = text.split_once(element)?;
        let rest = if element.ends_with('>') { rest } else { rest.split_once('>')?.1 };
        let region = rest.split_once("</")?.0.trim();
        (!region.is_empty()).then(|| region.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_of_aws_name_their_region() {
        for (endpoint, expected) in [
            ("s3.eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("s3.dualstack.ap-southeast-2.amazonaws.com:443", Some("ap-southeast-2")),
            ("s3-us-west-2.amazonaws.com", Some("us-west-2")),
            ("s3.cn-north-1.amazonaws.com.cn", Some("cn-north-1")),
            ("s3.eusc-de-east-1.amazonaws.eu", Some("eusc-de-east-1")),
            ("s3.us-gov-west-1.amazonaws.com", Some("us-gov-west-1")),
            ("s3.amazonaws.com", None),
            ("s3-accelerate.amazonaws.com", None),
            ("s3-external-1.amazonaws.com", None),
            ("minio:9000", None),
        ] {
            assert_eq!(from_endpoint(endpoint).as_deref(), expected, "{endpoint}");
        }
    }

    #[test]
    fn stores_name_their_region_when_they_refuse() {
        for (text, expected) in [
            ("<Error><Code>AccessDenied</Code><Region>garage</Region></Error>", Some("garage")),
            ("<LocationConstraint xmlns=\"http://s3/\">eu-own</LocationConstraint>", Some("eu-own")),
            ("<LocationConstraint xmlns=\"http://s3/\"/>", None),
            ("<Error><Region></Region></Error>", None),
            ("404 page not found", None),
        ] {
            assert_eq!(in_text(text).as_deref(), expected, "{text}");
        }
    }
}
