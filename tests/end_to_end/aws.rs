//! Requests that are signed for AWS, against a server that verifies the signature.
//!
//! Each process gets an environment of its own, in which every source of credentials is that server.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use axum::Router;
use axum::routing::{get, put};
use serde_json::json;
use tests::pki::{CertificateFiles, TestAuthority};
use tests::signed::{
    ACCESS_KEY, POD_IDENTITY_PATH, ROLE_KEY, SECRET_KEY, SERVICE, SignedServer, VerifiedRequest,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::{TlsAcceptor, rustls};

use crate::harness::{ApiClient, DISK_ALARM, NornProcess, free_ports, norn_command, until};

/// Returns a command whose home is `dir`, and for which all of AWS is at `url`.
fn isolated_norn(dir: &Path, url: &str) -> Command {
    let mut command = norn_command();
    command.current_dir(dir).env_clear().env("HOME", dir).envs([
        ("AWS_REGION", "eu-west-1"),
        ("AWS_ENDPOINT_URL_STS", url),
        ("AWS_ENDPOINT_URL_SSO", url),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        // Catches requests for any endpoint that is missing above.
        ("HTTPS_PROXY", url),
    ]);
    command
}

/// Starts Norn as a pod with EKS Pod Identity.
async fn start(dir: &Path, aws: &SignedServer, flag: &str) -> NornProcess {
    let address = format!("127.0.0.1:{}", free_ports(1));
    let url = format!("http://{}", aws.address());
    fs::write(dir.join("token"), "pod").expect("a file");
    let mut command = isolated_norn(dir, &url);
    command.args(["standalone", "--data.dir=data", &format!("--web.listen-address={address}"), flag]);
    command.envs([
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*format!("{url}{POD_IDENTITY_PATH}")),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token"),
        ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    ]);
    let mut norn = NornProcess::spawn(dir, "standalone", &address, command);
    norn.ready().await;
    norn
}

/// Returns the settings of `sigv4` for the user's key with a secret.
fn keys(secret: &str) -> String {
    format!("service_name: {SERVICE}, access_key: {ACCESS_KEY}, secret_key: {secret}")
}

async fn first_verified(aws: &SignedServer, path: &str) -> VerifiedRequest {
    until(path, async || aws.verified(path).into_iter().next().ok_or_else(|| "no request".to_owned())).await
}

/// Waits until a series of a counter whose labels hold `label` is above zero.
async fn until_counted(api: &ApiClient, counter: &str, label: &str) {
    until(counter, async || {
        let metrics = api.get("/metrics").await?.1;
        let series: Vec<&str> = metrics.lines().filter(|line| line.starts_with(counter)).collect();
        let is_counted = series.iter().any(|line| line.contains(label) && !line.ends_with(" 0"));
        if is_counted { Ok(()) } else { Err(series.join("\n")) }
    })
    .await;
}

#[tokio::test]
async fn samples_and_alerts_are_signed_and_a_wrong_key_shows() {
    let dir = tempfile::tempdir().expect("a directory");
    let aws = SignedServer::start().await.expect("a free port");
    let address = aws.address();
    let remote = |(name, sigv4): (&str, String)| {
        format!(
            "- {{name: {name}, url: 'http://{address}/{name}//write?a=b', headers: {{X-Team: a}}, sigv4: {{{sigv4}}}, \
             queue_config: {{batch_send_deadline: 100ms}}}}\n"
        )
    };
    let remotes = [
        ("keys", keys(SECRET_KEY)),
        ("role", format!("{}, role_arn: 'arn:aws:iam::7:role/r', external_id: e", keys(SECRET_KEY))),
        ("profile", format!("service_name: {SERVICE}, profile: team")),
        ("pod", format!("service_name: {SERVICE}")),
        ("wrong", keys("other")),
    ];
    let alertmanager = |(name, secret): (&str, &str)| {
        format!(
            "  - {{path_prefix: /{name}, sigv4: {{{}}}, static_configs: [{{targets: ['{address}']}}]}}\n",
            keys(secret)
        )
    };
    let config = format!(
        "global: {{evaluation_interval: 1s}}\nrule_files: [rules.yml]\nremote_write:\n{}alerting:\n  alertmanagers:\n{}",
        remotes.map(remote).concat(),
        [("keys", SECRET_KEY), ("wrong", "other")].map(alertmanager).concat(),
    );
    let rules =
        "groups: [{name: g, rules: [{record: one, expr: vector(1)}, {alert: Always, expr: vector(1)}]}]";
    let profile = format!("[team]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n");
    for (name, text) in [("prometheus.yml", config.as_str()), ("rules.yml", rules), ("credentials", &profile)]
    {
        fs::write(dir.path().join(name), text).expect("a file");
    }
    let norn = start(dir.path(), &aws, "--config.file=prometheus.yml").await;

    for (name, key) in [("keys", ACCESS_KEY), ("role", ROLE_KEY), ("profile", ACCESS_KEY), ("pod", ROLE_KEY)]
    {
        assert_eq!(first_verified(&aws, &format!("/{name}/write")).await.access_key, key, "{name}");
    }
    until("the signed alert", async || {
        let requests = aws.verified("/keys/api/v2/alerts");
        let mut bodies = requests.iter().map(|request| String::from_utf8_lossy(&request.body));
        if bodies.any(|body| body.contains(r#""alertname":"Always""#)) {
            Ok(())
        } else {
            Err(format!("{requests:?}"))
        }
    })
    .await;

    let api = norn.api();
    until_counted(&api, "prometheus_remote_storage_samples_retried_total", "wrong").await;
    until_counted(&api, "prometheus_notifications_errors_total", "wrong").await;
    assert!(aws.verified("/wrong/write").is_empty() && aws.verified("/wrong/api/v2/alerts").is_empty());
    assert!(norn.log_text().contains("403 Forbidden"), "the log says why");
    let displayed = api.get("/api/v1/status/config").await.expect("an answer").1;
    assert!(displayed.contains("sigv4") && !displayed.contains(SECRET_KEY), "{displayed}");
}

#[tokio::test]
async fn the_bucket_takes_credentials_from_each_source() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("a file");
    let aws = SignedServer::start().await.expect("a free port");
    let url = format!("http://{}", aws.address());
    let profiles = format!(
        "[default]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n\
         [profile role]\nrole_arn = arn:aws:iam::7:role/r\nsource_profile = default\n\
         [profile sso]\nsso_start_url = https://sso.invalid/start\nsso_region = eu-west-1\nsso_account_id = 7\nsso_role_name = r\n"
    );
    fs::create_dir_all(dir.path().join(".aws/sso/cache")).expect("a directory");
    write(".aws/config", &profiles);
    // `aws sso login` names the file by the SHA-1 of the start URL.
    let login = r#"{"accessToken": "t", "expiresAt": "2100-01-01T00:00:00Z"}"#;
    write(".aws/sso/cache/24259bbb4f9566835fa614515705228e45bf6f67.json", login);
    write("token", "pod");
    let pod = format!("{url}{POD_IDENTITY_PATH}");
    let cases = [
        ("default", vec![], Ok(ACCESS_KEY)),
        (
            "keys",
            vec![
                ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
                ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
                ("AWS_PROFILE", "role"),
            ],
            Ok(ACCESS_KEY),
        ),
        ("role", vec![("AWS_PROFILE", "role")], Ok(ROLE_KEY)),
        ("sso", vec![("AWS_PROFILE", "sso")], Ok(ROLE_KEY)),
        ("irsa", vec![("AWS_WEB_IDENTITY_TOKEN_FILE", "token"), ("AWS_ROLE_ARN", "r")], Ok(ROLE_KEY)),
        (
            "pod",
            vec![
                ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*pod),
                ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token"),
            ],
            Ok(ROLE_KEY),
        ),
        ("typo", vec![("AWS_PROFILE", "rloe")], Err("rloe")),
        ("none", vec![("AWS_CONFIG_FILE", "absent")], Err("cannot get AWS credentials")),
    ];
    for (bucket, variables, expected) in cases {
        let config = json!({"bucket": bucket, "endpoint": aws.address(), "insecure": true});
        write("bucket.yml", &json!({"type": "S3", "config": config}).to_string());
        let mut command = tokio::process::Command::from(isolated_norn(dir.path(), &url));
        command.args(["bucket", "ls", "--objstore.config-file=bucket.yml"]).envs(variables);
        let output = command.output().await.expect("it starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        let key = aws.verified(&format!("/{bucket}")).pop().map(|request| request.access_key);
        assert_eq!(
            (output.status.success(), key.as_deref()),
            (expected.is_ok(), expected.ok()),
            "{bucket}: {stderr}"
        );
        assert!(expected.err().is_none_or(|reason| stderr.contains(reason)), "{bucket}: {stderr}");
    }
}

/// Lists a bucket of `aws` with further keys in its file; returns the key that signed the request.
async fn key_of_listing(mut command: Command, aws: &SignedServer, mut config: serde_json::Value) -> String {
    let dir = command.get_current_dir().expect("an isolated command").to_owned();
    config["bucket"] = "blocks".into();
    fs::write(dir.join("bucket.yml"), json!({"type": "S3", "config": config}).to_string()).expect("a file");
    command.args(["bucket", "ls", "--objstore.config-file=bucket.yml"]);
    let output = tokio::process::Command::from(command).output().await.expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    aws.verified("/blocks").pop().expect("a listing").access_key
}

/// Puts TLS in front of a server, and returns its address.
async fn behind_tls(files: &CertificateFiles, server: &str) -> String {
    let certificate = CertificateDer::from_pem_file(&files.certificate).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(&files.key).expect("a key");
    let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("versions").with_no_client_auth().with_single_cert(vec![certificate], key);
    let acceptor = TlsAcceptor::from(std::sync::Arc::new(config.expect("they belong together")));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    let server = server.to_owned();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut near) = acceptor.accept(stream).await else { continue };
            let mut far = TcpStream::connect(&server).await.expect("the server runs");
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    address
}

#[tokio::test]
async fn the_authority_of_the_bucket_is_trusted_for_sts_too() {
    let dir = tempfile::tempdir().expect("a directory");
    let aws = SignedServer::start().await.expect("a free port");
    let authority = TestAuthority::default();
    authority.write(&dir.path().join("ca.pem"));
    let address = behind_tls(&authority.issue(dir.path(), "store", &["127.0.0.1"]), aws.address()).await;
    fs::write(dir.path().join("token"), "pod").expect("a file");
    let mut command = isolated_norn(dir.path(), &format!("https://{address}"));
    command.envs([
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"),
        ("AWS_ROLE_ARN", "r"),
        ("NO_PROXY", "127.0.0.1"),
    ]);
    let config = json!({"endpoint": address, "http_config": {"tls_config": {"ca_file": "ca.pem"}}});
    assert_eq!(key_of_listing(command, &aws, config).await, ROLE_KEY);
}

#[tokio::test]
async fn a_variable_names_the_metadata_service() {
    const ROLES: &str = "/latest/meta-data/iam/security-credentials/";
    let dir = tempfile::tempdir().expect("a directory");
    let aws = SignedServer::start().await.expect("a free port");
    let keys = json!({"Code": "Success", "AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY, "Token": "t",
        "Expiration": "2100-01-01T00:00:00Z"});
    let metadata = Router::new()
        .route("/latest/api/token", put(async || ([("x-aws-ec2-metadata-token-ttl-seconds", "600")], "t")))
        .route(ROLES, get(async || "node"))
        .route(&format!("{ROLES}node"), get(async move || keys.to_string()));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(axum::serve(listener, metadata).into_future());
    // Should the variable be ignored, the SDK asks the server of this profile, not the machine's metadata service.
    let nowhere = format!("[default]\nec2_metadata_service_endpoint = http://{}\n", aws.address());
    fs::write(dir.path().join("config"), nowhere).expect("a file");
    let mut command = isolated_norn(dir.path(), &format!("http://{}", aws.address()));
    command.env_remove("AWS_EC2_METADATA_DISABLED");
    command.envs([("AWS_EC2_METADATA_SERVICE_ENDPOINT", url.as_str()), ("AWS_CONFIG_FILE", "config")]);
    let config = json!({"endpoint": aws.address(), "insecure": true});
    assert_eq!(key_of_listing(command, &aws, config).await, ACCESS_KEY);
}

/// Waits for a number of messages at a path, and returns the parameters of the last one.
async fn published(aws: &SignedServer, path: &str, count: usize) -> BTreeMap<String, String> {
    let nth = async || aws.verified(path).into_iter().nth(count - 1).ok_or_else(|| "too few".to_owned());
    let form = String::from_utf8(until(path, nth).await.body.into()).expect("a form is ASCII");
    let url = reqwest::Url::parse(&format!("http://form.invalid/?{form}")).expect("a query");
    url.query_pairs().into_owned().collect()
}

#[tokio::test]
async fn notifications_are_published_to_sns_within_its_limits() {
    let dir = tempfile::tempdir().expect("a directory");
    let aws = SignedServer::start().await.expect("a free port");
    let sns = |(name, secret, more): (&str, &str, &str)| {
        format!("  - {{api_url: 'http://{}/{name}', sigv4: {{{}}}, {more}}}\n", aws.address(), keys(secret))
    };
    let attributes = "attributes: {team: '{{ .CommonLabels.team }}', absent: '{{ .CommonLabels.none }}'}";
    let integrations = [
        ("topic", SECRET_KEY, &*format!("topic_arn: 'arn:{{{{ .CommonLabels.team }}}}', {attributes}")),
        ("fifo", SECRET_KEY, "topic_arn: t.fifo, subject: '', message: '{{ .Status }}'"),
        ("sms", SECRET_KEY, "phone_number: '+15550100', subject: '{{ .CommonAnnotations.long }}'"),
        (
            "large",
            SECRET_KEY,
            r#"target_arn: a, message: '{{ range .CommonLabels.Names }}{{ printf "%99999s" . }}{{ end }}'"#,
        ),
        ("wrong", "other", "topic_arn: t"),
    ]
    .map(sns);
    let route = format!(
        "route: {{receiver: r, group_by: [alertname], group_wait: 0s, group_interval: 1s, \
         routes: [{{matchers: [alertname={DISK_ALARM}], receiver: nobody}}]}}"
    );
    let config =
        format!("{route}\nreceivers:\n- name: nobody\n- name: r\n  sns_configs:\n{}", integrations.concat());
    fs::write(dir.path().join("alertmanager.yml"), config).expect("a file");
    let norn = start(dir.path(), &aws, "--alertmanager.config-file=alertmanager.yml").await;
    let api = norn.api();
    let post = async |ends_at: &str| {
        let labels = json!({"alertname": "Down", "team": "a&b=c", "job": "web"});
        let annotations = json!({"long": format!("one\ntwo {}", "ü".repeat(1000))});
        let alert = json!([{"labels": labels, "annotations": annotations, "startsAt": "2020-01-01T00:00:00Z", "endsAt": ends_at}]);
        assert_eq!(api.post_json("/api/v2/alerts", &alert).await.expect("an answer").0, 200);
    };
    post("2100-01-01T00:00:00Z").await;

    let mut topic = published(&aws, "/topic", 1).await;
    assert!(topic.remove("Message").is_some_and(|message| message.contains("team = a&b=c")));
    let expected = json!({
        "Action": "Publish", "Version": "2010-03-31", "TopicArn": "arn:a&b=c", "Subject": "[FIRING:1] Down (web a&b=c)",
        "MessageAttributes.entry.1.Name": "team", "MessageAttributes.entry.1.Value.DataType": "String",
        "MessageAttributes.entry.1.Value.StringValue": "a&b=c",
    });
    assert_eq!(json!(topic), expected);
    let sms = published(&aws, "/sms", 1).await;
    assert_eq!(sms["PhoneNumber"], "+15550100");
    assert_eq!(sms["Subject"], format!("one two {}…", "ü".repeat(90)));
    let large = published(&aws, "/large", 1).await;
    for (form, bytes_max) in [(sms, 1600), (large, (256 << 10) - "truncatedStringtrue".len())] {
        assert!((bytes_max - 3..=bytes_max).contains(&form["Message"].len()), "{}", form["Message"].len());
        assert_eq!(form["MessageAttributes.entry.1.Name"], "truncated");
    }
    until_counted(&api, "alertmanager_notifications_failed_total", "sns").await;
    assert!(aws.verified("/wrong").is_empty());

    let firing = published(&aws, "/fifo", 1).await;
    post("2020-01-02T00:00:00Z").await;
    let resolved = published(&aws, "/fifo", 2).await;
    assert_eq!([&firing["Message"], &resolved["Message"]], ["firing", "resolved"]);
    assert_eq!(firing["MessageGroupId"], resolved["MessageGroupId"]);
    assert_ne!(firing["MessageDeduplicationId"], resolved["MessageDeduplicationId"]);
    assert!(!firing.contains_key("Subject"));
}
