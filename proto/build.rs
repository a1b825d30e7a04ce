//! Compiles the .proto files with protox, so that no protoc is needed, and lists their methods.

use std::fs;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "norn/raft.proto",
        "norn/alerts.proto",
        "norn/backfill.proto",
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
    Ok(())
}
