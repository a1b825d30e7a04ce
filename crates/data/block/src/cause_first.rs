//! Rewrites the errors of the bucket's library so that the cause comes first.
//!
//! The client's messages begin with the request and its retries, and end with the store's XML or a chain of transport errors.
//! Alarms and pages cut long texts, and so lost the only part that helps. The kind of an error stays, and so do its sources.

use std::fmt;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use model::ErrorReason;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};

/// A store, or one of its uploads, whose errors are rewritten.
#[derive(Debug)]
pub(crate) struct CauseFirst<T>(pub(crate) T);

fn rewrite(mut error: Error) -> Error {
    if let Error::Generic { source, .. }
    | Error::NotFound { source, .. }
    | Error::PermissionDenied { source, .. }
    | Error::Unauthenticated { source, .. } = &mut error
        && let Some(text) = describe(&**source)
    {
        let original = std::mem::replace(source, "".into());
        *source = Box::new(ErrorReason::new(text, original));
    }
    error
}

/// Returns `cause (request)`; `None` if the error is not that of a request. The client's error types are private.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    let text = error.to_string();
    let (request, outcome) = text.rsplit_once("Error performing ")?.1.split_once(" - ")?;
    let request = request.split(", max_retries").next()?;
    let refusal = outcome.strip_prefix("Server returned non-2xx status code: ");
    let status = refusal.and_then(|rest| rest.split(':').next()).unwrap_or("failed");
    if let Some(code) = find_element(outcome, "Code") {
        // GCS names a missing permission only in its details. Azure adds lines with the request's id and time.
        let message = find_element(outcome, "Details").or_else(|| find_element(outcome, "Message"));
        let message = message.and_then(|text| text.lines().next());
        let message = message.map(|text| format!(": {text}")).unwrap_or_default();
        return Some(format!("{code}{message} ({status}: {request})"));
    }
    let cause = match refusal {
        Some(response) => response.trim_end_matches([':', ' ', '\n']).to_owned(),
        None => std::iter::successors(Some(error), |error| error.source()).last()?.to_string(),
    };
    // That is how rustls describes an answer in plain HTTP.
    if cause.contains("InvalidContentType") {
        return Some(format!(
            "the store does not speak TLS: set insecure: true, or correct the endpoint ({request})"
        ));
    }
    Some(format!("{cause} ({request})"))
}

fn find_element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

impl<T: fmt::Display> fmt::Display for CauseFirst<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl<T: ObjectStore> ObjectStore for CauseFirst<T> {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.0.put_opts(path, payload, options).await.map_err(rewrite)
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Ok(Box::new(CauseFirst(self.0.put_multipart_opts(path, options).await.map_err(rewrite)?)))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.get_opts(path, options).await.map_err(rewrite)
    }

    async fn get_ranges(&self, path: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.0.get_ranges(path, ranges).await.map_err(rewrite)
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.0.delete_stream(paths).map_err(rewrite).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.list(prefix).map_err(rewrite).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(prefix).await.map_err(rewrite)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.0.copy_opts(from, to, options).await.map_err(rewrite)
    }
}

#[async_trait]
impl MultipartUpload for CauseFirst<Box<dyn MultipartUpload>> {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        self.0.put_part(data).map_err(rewrite).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.0.complete().await.map_err(rewrite)
    }

    async fn abort(&mut self) -> Result<()> {
        self.0.abort().await.map_err(rewrite)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(outcome: &str, expected: &str) {
        let text =
            format!("Error performing GET http://s3/b in 1s, after 2 retries, max_retries: 2 - {outcome}");
        let source = Box::new(ErrorReason::new(text, "Connection refused"));
        let message = service::chain(&rewrite(Error::Generic { store: "S3", source }));
        assert_eq!(message, format!("Generic S3 error: {expected}GET http://s3/b in 1s, after 2 retries)"));
    }

    #[test]
    fn the_cause_comes_before_the_request() {
        let refused = "Server returned non-2xx status code: 403 Forbidden: ";
        let xml = "<?xml?>\n<Error><Code>AccessDenied</Code><Message>No - never</Message><HostId>1</HostId></Error>";
        check(&format!("{refused}{xml}"), "AccessDenied: No - never (403 Forbidden: ");
        let gcs = "<Code>AccessDenied</Code><Message>No</Message><Details>No storage.objects.get</Details>";
        check(&format!("{refused}{gcs}"), "AccessDenied: No storage.objects.get (403 Forbidden: ");
        let azure = "<Code>AuthorizationFailure</Code><Message>No\nRequestId:1\nTime:2</Message>";
        check(&format!("{refused}{azure}"), "AuthorizationFailure: No (403 Forbidden: ");
        check(refused, "403 Forbidden (");
        check("HTTP error: error sending request", "Connection refused (");
    }
}
