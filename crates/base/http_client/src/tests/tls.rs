//! Speaks TLS with a server on loopback. The certificates in `pki/` were made by `openssl`, for a hundred years; the authority's
//! key was thrown away.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use config::HttpUrl;
use http::{HeaderMap, Method};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::{HttpClientSettings, HttpRequestHead, HttpSession};

fn pki() -> String {
    format!("{}/tests/pki", env!("CARGO_MANIFEST_DIR"))
}

fn certificate(name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(format!("{}/{name}.pem", pki())).expect("a certificate")
}

/// Returns the acceptor of a server that requires a client certificate.
fn acceptor(name: &str) -> TlsAcceptor {
    let mut roots = RootCertStore::empty();
    roots.add(certificate("authority")).expect("an authority");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let key = PrivateKeyDer::from_pem_file(format!("{}/{name}.key.pem", pki())).expect("a key");
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("versions").with_client_cert_verifier(clients.build().expect("a verifier"));
    let config = config.with_single_cert(vec![certificate(name)], key).expect("they belong together");
    TlsAcceptor::from(Arc::new(config))
}

/// Starts such a server, and returns its port.
async fn start(name: &str) -> u16 {
    let acceptor = acceptor(name);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // Clients that reject the server's certificate disconnect.
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let mut request = [0; 4096];
            if stream.read(&mut request).await.is_ok_and(|read| read > 0) {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
            }
        }
    });
    port
}

/// Asks as a job with these keys would.
async fn ask(port: u16, keys: &str) -> Result<String, String> {
    let url = HttpUrl::parse(&format!("https://localhost:{port}/x")).expect("a URL");
    ask_url(&url, keys).await
}

async fn ask_url(url: &HttpUrl, keys: &str) -> Result<String, String> {
    let text = format!("scrape_configs: [{{job_name: a, {keys}}}]").replace("PKI", &pki());
    let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
    let config = config::parse(&text, sources).unwrap_or_else(|error| panic!("{text}: {error}"));
    let mut session = HttpSession::new(HttpClientSettings::new(&config.scrape_configs[0].http));
    let request =
        HttpRequestHead { method: Method::GET, url, headers: &HeaderMap::new(), body: Bytes::new() };
    let response = session.send(request).await.map_err(|error| error.to_string())?;
    let body = session.read(response, 100).await.map_err(|error| error.to_string())?;
    Ok(String::from_utf8(body).expect("text"))
}

#[tokio::test]
async fn both_sides_show_certificates() {
    let port = start("server").await;
    let identity = "cert_file: PKI/client.pem, key_file: PKI/client.key.pem";
    let good = [
        format!("tls_config: {{ca_file: PKI/authority.pem, {identity}}}"),
        format!("tls_config: {{ca_file: PKI/authority.pem, {identity}, max_version: TLS12}}"),
        format!("tls_config: {{insecure_skip_verify: true, server_name: other, {identity}}}"),
    ];
    for keys in good {
        assert_eq!(ask(port, &keys).await.as_deref(), Ok("ok"), "{keys}");
    }
    let bad = [
        (format!("tls_config: {{ca_file: PKI/client.pem, {identity}}}"), "invalid peer certificate"),
        (
            format!("tls_config: {{ca_file: PKI/authority.pem, server_name: other, {identity}}}"),
            "not valid for name",
        ),
        // Whether the alert or the end of the connection is seen first is chance.
        ("tls_config: {ca_file: PKI/authority.pem}".to_owned(), ""),
        (format!("tls_config: {{ca_file: PKI/none.pem, {identity}}}"), "unable to read file"),
    ];
    for (keys, expected) in bad {
        let error = ask(port, &keys).await.expect_err(&keys);
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[tokio::test]
async fn a_client_certificate_of_version_1_is_sent() {
    let port = start("server").await;
    let keys = |key: &str| {
        format!(
            "tls_config: {{ca_file: PKI/authority.pem, cert_file: PKI/client.v1.pem, key_file: PKI/{key}.key.pem}}"
        )
    };
    // This server takes only version 3, so its refusal ends the request.
    let error = ask(port, &keys("client")).await.expect_err("the server refuses it");
    assert!(!error.contains("unable to use"), "{error}");
    let error = ask(port, &keys("server")).await.expect_err("it is another key");
    assert!(error.contains("unable to use specified client cert and key"), "{error}");
}

#[tokio::test]
async fn a_certificate_that_signed_itself_is_trusted_when_it_is_given() {
    let port = start("alone").await;
    let identity = "cert_file: PKI/client.pem, key_file: PKI/client.key.pem";
    let keys = format!("tls_config: {{ca_file: PKI/alone.pem, {identity}}}");
    assert_eq!(ask(port, &keys).await.as_deref(), Ok("ok"));
    for other in ["ca_file: PKI/authority.pem", "ca_file: PKI/alone.pem, server_name: other"] {
        let error = ask(port, &format!("tls_config: {{{other}, {identity}}}")).await.expect_err(other);
        assert!(error.contains("tls: "), "{error}");
    }
}

/// Starts a proxy that is spoken to over TLS by the user `norn` with the password `p:w`, and returns its port. What it does not
/// tunnel it answers itself, with the first line of the request.
async fn start_proxy() -> u16 {
    let acceptor = acceptor("server");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = acceptor.accept(stream).await.expect("the client trusts it");
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.expect("a request"));
            }
            let request = String::from_utf8(request).expect("text");
            let line = request.lines().next().expect("a line");
            // printf norn:p:w | base64
            if !request.to_ascii_lowercase().contains("proxy-authorization: basic bm9ybjpwonc=") {
                let _ = stream.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await;
            } else if let Some(target) = line.strip_prefix("CONNECT ") {
                let target = target.split(' ').next().expect("an address");
                let mut server = TcpStream::connect(target).await.expect("the server is there");
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("the client reads");
                let _ = tokio::io::copy_bidirectional(&mut stream, &mut server).await;
            } else {
                let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{line}", line.len());
                stream.write_all(response.as_bytes()).await.expect("the client reads");
            }
        }
    });
    port
}

#[tokio::test]
async fn proxies_are_spoken_to_over_tls() {
    let proxy = start_proxy().await;
    let server = start("server").await;
    let tls =
        "tls_config: {ca_file: PKI/authority.pem, cert_file: PKI/client.pem, key_file: PKI/client.key.pem}";
    let through = |user: &str| format!("proxy_url: 'https://{user}@localhost:{proxy}', {tls}");
    assert_eq!(ask(server, &through("norn:p%3Aw")).await.as_deref(), Ok("ok"));
    let error = ask(server, &through("norn")).await.expect_err("the password is missing");
    assert!(error.contains("Proxy Authentication Required"), "{error}");
    let url = HttpUrl::parse("http://example.org/x").expect("a URL");
    let response = ask_url(&url, &through("norn:p%3Aw")).await;
    assert_eq!(response.as_deref(), Ok("GET http://example.org/x HTTP/1.1"));
}
