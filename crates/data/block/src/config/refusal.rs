//! Keeps the credentials of a request out of the bucket's refusal, which the library puts into its errors.
//!
//! S3 quotes all signed headers when a signature does not match, and so the session token and the key of `SSE-C`.

use config::secrets::SecretTexts;
use http_body_util::BodyExt as _;
use object_store::client::{HttpRequest, HttpResponse, HttpResponseBody};

/// How the names of the headers with credentials end. The others name objects and ranges, which an error should show.
const SECRET_HEADERS: [&str; 3] = ["authorization", "-customer-key", "-security-token"];

pub(super) fn find_secrets(request: &HttpRequest) -> SecretTexts {
    let mut secrets = SecretTexts::default();
    for (name, value) in request.headers() {
        if SECRET_HEADERS.iter().any(|ending| name.as_str().ends_with(ending)) {
            secrets.add_header(name.as_str(), value.as_bytes());
        }
    }
    // Azure's shared access signature is a parameter.
    for pair in request.uri().query().unwrap_or_default().split('&').filter(|pair| pair.starts_with("sig=")) {
        secrets.add_query(&format!("?{pair}"));
    }
    secrets
}

pub(super) fn hide_in_refusal(response: HttpResponse, secrets: SecretTexts) -> HttpResponse {
    if response.status().is_success() {
        return response;
    }
    response.map(|body| {
        HttpResponseBody::new(
            body.map_frame(move |frame| frame.map_data(|data| secrets.hide_in_bytes(&data).into())),
        )
    })
}

#[cfg(test)]
mod tests {
    use object_store::client::HttpRequestBody;
    use reqwest::StatusCode;

    use super::*;

    #[tokio::test]
    async fn a_refusal_names_the_object_and_no_credentials() {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = "http://a/blocks/01?sig=first%2Bsecret&prefix=manifests".parse().unwrap();
        request.headers_mut().insert("x-amz-security-token", "second-token".parse().unwrap());
        let text = "/blocks/01 manifests first+secret x-amz-security-token:second-token";
        for (status, expected) in [
            (StatusCode::FORBIDDEN, "/blocks/01 manifests <secret> x-amz-security-token:<secret>"),
            (StatusCode::OK, text),
        ] {
            let mut response = HttpResponse::new(text.to_owned().into());
            *response.status_mut() = status;
            let body = hide_in_refusal(response, find_secrets(&request)).into_body().bytes().await.unwrap();
            assert_eq!(body, expected);
        }
    }
}
