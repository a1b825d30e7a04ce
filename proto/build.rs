//! Compiles the .proto files with protox, so that no protoc is needed, and lists their methods.

use std::fs;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "norn/raft.proto",
        "norn/alerts.proto",
        "norn/control.proto",
        "norn/ingest.proto",
        "norn/notifications.proto",
        "norn/store.proto",
        "norn/clusters.proto",
        "norn/query.proto",
        "norn/scrape.proto",
        "norn/rules.proto",
        "prometheus/remote.proto",
        "thanos/info.proto",
        "thanos/pages.proto",
        "thanos/query.proto",
        "thanos/store.proto",
    ];
    println!("cargo:rerun-if-changed=proto");
    let set = protox::compile(files.map(|file| format!("proto/{file}")), ["proto"])?;
    let mut methods = Vec::new();
    // Other packages are served on separate ports.
    let is_internal = |package: &str| package.starts_with("norn.") && package != "norn.clusters.v1";
    for file in set.file.iter().filter(|file| is_internal(file.package())) {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            methods.extend(service.method.iter().map(|method| format!("/{name}/{}", method.name())));
        }
    }
    let text = format!(
        "/// The paths of all methods that the processes of a cluster call, as requests have them.\npub const METHODS: [&str; {}] = {methods:#?};\n",
        methods.len()
    );
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    fs::write(out.join("methods.rs"), text)?;
    tonic_prost_build::configure()
        .codec_path("crate::codec::WeighedCodec")
        .bytes(".norn")
        .compile_fds(set)?;
    // The generator has no options for these changes.
    for entry in fs::read_dir(out)? {
        let path = entry?.path();
        let code = fs::read_to_string(&path)?;
        if code.contains("_client {") {
            let code = with_own_calls(&code).and_then(|code| with_native_traits(&code));
            fs::write(
                &path,
                code.ok_or(format!("{}: tonic's code is spelt differently now", path.display()))?,
            )?;
        }
    }
    Ok(())
}

/// Replaces tonic's types for a call; `src/calls.rs` says why.
fn with_own_calls(code: &str) -> Option<String> {
    let code = code.replace("tonic::client::Grpc<", "crate::calls::CallSender<");
    let code = code.replace("tonic::client::Grpc::", "crate::calls::CallSender::");
    let code = code.replace("tonic::server::Grpc::", "crate::calls::CallReceiver::");
    (code.contains("CallSender") && code.contains("CallReceiver")).then_some(code)
}

/// Declares the methods of services without `async_trait`.
///
/// That macro adds bounds on lifetimes to each method, so the compiler cannot reuse its proof that a service's state is `Sync`. For an
/// ingester's state, those proofs took longer than all other checks.
fn with_native_traits(code: &str) -> Option<String> {
    let code = code.replace("    #[async_trait]\n", "");
    // The methods of clients are `pub`, and do not match.
    let mut methods = code.split("\n        async fn ");
    let mut native = methods.next()?.to_owned();
    for method in methods {
        let (head, rest) = method.split_once(" -> ")?;
        let (output, rest) = rest.split_once(';')?;
        native += &format!("\n        fn {head} -> impl Future<Output = {output}> + Send;{rest}");
    }
    Some(native)
}
