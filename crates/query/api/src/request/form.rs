//! Forms: the pairs of names and values in a request's body and URL.
//!
//! A body counts for every method: a server in front of these routes may move a long query there.
//!
//! Source: Go's `net/http` (`ParseMultipartForm`), `net/url` (`ParseQuery`); RFC 7578.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use http::header;
use http::request::Parts;
use request_body::read_body;
use storage::RequestMemory;

use crate::ApiError;

/// The largest form body, as in Go's `ParseForm`.
pub(crate) const FORM_BYTES_MAX: usize = 10 << 20;
/// Maximum number of parameters of one request.
const PARAMS_MAX: usize = 10_000;

type Pairs = Vec<(String, String)>;

/// Why a form cannot be decoded.
#[derive(Debug, thiserror::Error)]
enum FormError {
    #[error("more than {PARAMS_MAX} parameters")]
    TooManyParameters,
    #[error(transparent)]
    Multipart(#[from] multer::Error),
    #[error("the value of {name:?} is not UTF-8")]
    BinaryPart { name: String },
    #[error(transparent)]
    Escape(#[from] model::encoding::InvalidUrlEscape),
    #[error("{0:?} is not UTF-8")]
    NotUtf8(String),
}

/// Returns the pairs of a request, those of the body first.
///
/// # Errors
/// Kind `Invalid` when the body or the URL is; `Unavailable` when the body is late, or there is no memory for it.
pub(crate) async fn read(parts: &Parts, body: Body, memory: &RequestMemory) -> Result<Pairs, ApiError> {
    let content_type = parts.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let content_type = content_type.unwrap_or_default();
    let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let mut pairs = Vec::new();
    let body = async || {
        let body = read_body(body, FORM_BYTES_MAX, memory).await?;
        // The pairs are a copy.
        memory.reserve(body.len())?;
        Ok::<_, ApiError>(body)
    };
    match &*media_type {
        "application/x-www-form-urlencoded" => {
            parse(std::str::from_utf8(&body().await?).map_err(invalid)?, &mut pairs)
        }
        "multipart/form-data" => Box::pin(parse_parts(content_type, body().await?, &mut pairs)).await,
        _ => Ok(()),
    }
    .map_err(invalid)?;
    parse(parts.uri.query().unwrap_or_default(), &mut pairs).map_err(invalid)?;
    Ok(pairs)
}

fn invalid(reason: impl std::fmt::Display) -> ApiError {
    ApiError::BadData(format!("error parsing form values: {reason}"))
}

fn push(pairs: &mut Pairs, name: String, value: String) -> Result<(), FormError> {
    if pairs.len() >= PARAMS_MAX {
        return Err(FormError::TooManyParameters);
    }
    pairs.push((name, value));
    Ok(())
}

/// Appends the pairs of `multipart/form-data`, as `curl --form` sends them.
async fn parse_parts(content_type: &str, body: Bytes, pairs: &mut Pairs) -> Result<(), FormError> {
    let boundary = multer::parse_boundary(content_type)?;
    let body = futures::stream::once(std::future::ready(Ok::<_, Infallible>(body)));
    let mut parts = multer::Multipart::new(body, boundary);
    while let Some(part) = parts.next_field().await? {
        let name = part.name().unwrap_or_default().to_owned();
        let value = part.bytes().await?;
        let value =
            String::from_utf8(value.into()).map_err(|_| FormError::BinaryPart { name: name.clone() })?;
        push(pairs, name, value)?;
    }
    Ok(())
}

/// Appends the pairs of `application/x-www-form-urlencoded` text.
fn parse(text: &str, pairs: &mut Pairs) -> Result<(), FormError> {
    for part in text.split('&').filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        push(pairs, percent_decode(name)?, percent_decode(value)?)?;
    }
    Ok(())
}

fn percent_decode(text: &str) -> Result<String, FormError> {
    let bytes = model::encoding::unescape_query(text)?;
    String::from_utf8(bytes).map_err(|_| FormError::NotUtf8(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn forms_are_decoded() {
        let mut pairs = Vec::new();
        parse("query=up%7Ba%3D%22b%22%7D+%2B+1&match[]=a&match%5B%5D=b&flag&=x&", &mut pairs).unwrap();
        let expected =
            [("query", "up{a=\"b\"} + 1"), ("match[]", "a"), ("match[]", "b"), ("flag", ""), ("", "x")];
        assert_eq!(pairs, expected.map(|(n, v)| (n.to_owned(), v.to_owned())));
        for (text, error) in [
            ("a=%zz", "invalid URL escape \"%zz\""),
            ("a=%", "invalid URL escape \"%\""),
            ("a=%+1", "invalid URL escape \"%+1\""),
            ("a=%ff", "\"%ff\" is not UTF-8"),
        ] {
            assert_eq!(parse(text, &mut Vec::new()).unwrap_err().to_string(), error);
        }
    }

    #[tokio::test]
    async fn bodies_come_before_the_url_in_every_form() {
        let multipart = "--x\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\n1+1 %41\r\n--x\r\n\
                         Content-Disposition: form-data; name=\"match[]\"; filename=\"f\"\r\n\r\n{b=\"c\"}\r\n--x--\r\n";
        for (method, content_type, body, expected) in [
            ("POST", "application/x-www-form-urlencoded", "a=1%2B1", "a=1+1 b=2"),
            ("POST", "Application/X-WWW-Form-Urlencoded; charset=UTF-8", "a=1", "a=1 b=2"),
            ("PUT", "multipart/form-data; boundary=x", multipart, "a=1+1 %41 match[]={b=\"c\"} b=2"),
            ("GET", "application/x-www-form-urlencoded", "a=1", "a=1 b=2"),
            ("POST", "text/plain", "a=1", "b=2"),
            ("POST", "", "a=1", "b=2"),
        ] {
            let request =
                Request::builder().method(method).uri("/?b=2").header(header::CONTENT_TYPE, content_type);
            let (parts, body) = request.body(Body::from(body)).expect("a request").into_parts();
            let pairs = read(&parts, body, &RequestMemory::default()).await.expect(content_type);
            let pairs: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(pairs.join(" "), expected, "{method} {content_type}");
        }
    }
}
