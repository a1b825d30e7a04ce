//! The processes, flags and files that the flags of `norn cluster` lead to.

use config::ValueSources;
use config::objstore::ObjstoreSource;

use super::*;
use crate::cli;
use crate::settings::launcher_jobs::JOB;

fn plan(arguments: &str) -> Result<ClusterPlan, FatalError> {
    let flags: ClusterFlags = cli::parse(arguments);
    let directory = Path::new("/x/my data");
    let auth = flags.process.web.access.web_config_file().map(|file| WebAccess {
        web_config: Some(file.to_owned()),
        directory: directory.join(DIRECTORY),
        has_tls: true,
    });
    ClusterPlan::new(&flags, directory, auth.as_ref())
}

#[test]
fn processes_reach_one_another_with_authentication() {
    let plan = plan("norn cluster --web.config.file=/web.yml").expect("a plan");
    assert!(plan.url.starts_with("https://"), "{}", plan.url);
    for node in &plan.nodes {
        assert!(node.arguments.contains(&"--web.config.file=/web.yml".to_owned()), "{}", node.name);
        let asks = node.arguments.iter().any(|flag| flag.starts_with("--http.config.file="));
        assert_eq!(asks, node.role == Some(MemberRole::Querier), "{}", node.name);
    }
    let files: BTreeMap<PathBuf, &str> = plan.files().collect();
    let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
    let scrape = files[Path::new("/x/my data/cluster/prometheus.yml")];
    let job = discovery::Config::parse(scrape, sources).expect("a valid file").scrape_configs.swap_remove(0);
    let client = files[Path::new("/x/my data/cluster/http-client.yml")];
    let client = config::parse_http_client(client, sources).expect("a valid file");
    assert_eq!(job.http, client);
    assert!(client.tls.accepts_any && client.authentication.is_some());
}

#[test]
fn every_file_is_a_valid_configuration() {
    let plan = plan("norn cluster --storage.block-duration=90s --enable-feature=a").expect("a plan");
    let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
    let parsed: BTreeMap<PathBuf, discovery::Config> = plan
        .files()
        .map(|(path, text)| {
            (path, discovery::Config::parse(text, sources).unwrap_or_else(|error| panic!("{error}\n{text}")))
        })
        .collect();
    assert_eq!(parsed.len(), PROCESSES.len() + 1);
    let jobs = &parsed[Path::new("/x/my data/cluster/prometheus.yml")].scrape_configs;
    assert_eq!(jobs.len(), 1);
    assert_eq!(jobs[0].job_name, "norn");
    let norn = &parsed[Path::new("/x/my data/cluster/ingester-1/norn.yml")].norn;
    assert_eq!(norn.node.name.as_deref(), Some("ingester-1"));
    assert_eq!(norn.node.grpc_listen_address.as_deref(), Some("127.0.0.1:19102"));
    assert_eq!(norn.cluster.key_file.as_deref(), Some(Path::new("/x/my data/cluster/key")));
    assert_eq!(norn.cluster.ingesters.len(), 3);
    assert_eq!(norn.cluster.ingesters[1].address, "127.0.0.1:19102");
    assert_eq!(norn.storage.block_duration_ms, Some(90_000));
    assert_eq!(norn.storage.path.as_deref(), Some(Path::new("/x/my data/cluster/ingester-1/data")));
    let Some(ObjstoreSource::Inline(objects)) = &norn.objstore else { panic!("objects are in a directory") };
    let text = objects.thanos_yaml();
    assert!(text.contains("/x/my data/cluster/objects"), "{text}");
}

#[test]
fn several_clusters_are_read_by_one_querier() {
    let flags = cli::parse("norn cluster --clusters=4");
    let plan = ClusterPlan::for_clusters(&flags, 4, Path::new("/x")).expect("a plan");
    assert_eq!(plan.names(), ["eu", "us", "asia", "c4", "global"]);
    let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
    let read = |name: &str| {
        let file = Path::new("/x/cluster").join(name).join("norn.yml");
        discovery::Config::parse(&plan.sections[&file], sources)
            .unwrap_or_else(|error| panic!("{name}: {error}"))
    };
    let global = read("global").norn.global;
    assert_eq!(global.clusters.len(), 4);
    let us = read("us");
    assert_eq!(us.global.external_labels["cluster"], "us");
    let address = us.norn.global.listen_address.expect("it answers others");
    assert_eq!(global.clusters[1].addresses, [config::norn::ClusterAddress::Fixed(address)]);
}

#[test]
fn several_clusters_get_the_flags_as_they_were_typed() {
    let typed = "--storage.tsdb.retention.time=400d --query.partial-response=true --rules.alert.resend-delay=5s \
                 --enable-feature=a --enable-feature=b --web.enable-admin-api";
    let flags = cli::parse(&format!("norn cluster --clusters=1 --web.route-prefix=/a {typed}"));
    let plan = ClusterPlan::for_clusters(&flags, 1, Path::new("/x")).expect("a plan");
    let command = plan.command_line("norn", "eu").expect("it is planned");
    let own = "--data.dir=/x/cluster/eu/data --web.listen-address=127.0.0.1:19101";
    assert_eq!(command, format!("norn standalone --config.file=/x/cluster/eu/norn.yml {typed} {own}"));
    let command = plan.command_line("norn", "global").expect("it is planned");
    assert!(command.contains("--web.route-prefix=/a") && !command.contains("retention"), "{command}");
}

#[test]
fn each_process_gets_the_flags_of_its_role() {
    let line = "norn cluster --web.enable-admin-api --enable-feature=zstd-scrape --query.max-samples=7 \
                --rules.alert.resend-delay=5s";
    let plan = plan(line).expect("a plan");
    for (name, flag, is_given) in [
        ("querier", "--web.enable-admin-api", true),
        ("gateway", "--web.enable-admin-api", false),
        ("gateway", "--query.max-samples", true),
        ("scraper-0", "--query.", false),
        ("scraper-0", "zstd-scrape", true),
        ("ruler", "--rules.alert.resend-delay", true),
    ] {
        let command = plan.command_line("norn", name).expect("it is planned");
        assert_eq!(command.contains(flag), is_given, "{flag} in {command}");
    }
}

#[test]
fn ingesters_get_only_a_prometheus_file_of_the_user() {
    for (line, is_given) in [("norn cluster", false), ("norn cluster --config.file=Cargo.toml", true)] {
        let command = plan(line).expect("a plan").command_line("norn", "ingester-0").expect("it is planned");
        assert_eq!(command.contains("--config.prometheus-file="), is_given, "{command}");
    }
}

#[test]
fn whoever_follows_the_file_looks_at_it() {
    let plan = plan("norn cluster --config.auto-reload-interval=5s").expect("a plan");
    for (name, looks) in [("scraper-0", true), ("ruler", true), ("querier", true), ("gateway", false)] {
        let command = plan.command_line("norn", name).expect("it is planned");
        assert_eq!(command.contains("--config.auto-reload-interval=5s"), looks, "{command}");
    }
}

#[test]
fn the_cluster_is_scraped_beside_other_jobs() {
    let plan = plan("norn cluster --config.file=Cargo.toml").expect("a plan");
    let (path, text) = plan.files().find(|(path, _)| path.ends_with("jobs.yml")).expect("it is planned");
    let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
    let mut config = discovery::Config::parse("scrape_configs: [{job_name: app}]", sources).expect("valid");
    config.add_scrape_file(text, sources).expect("valid");
    assert_eq!(config.scrape_configs[1].job_name, JOB);
    for (name, scrapes) in [("scraper-1", true), ("querier", true), ("ruler", false)] {
        let command = plan.command_line("norn", name).expect("it is planned");
        assert_eq!(command.contains(&path.display().to_string()), scrapes, "{command}");
    }
}

#[test]
fn the_querier_alone_lies_below_the_path() {
    let plan = plan("norn cluster --web.external-url=https://host/a").expect("a plan");
    assert!(plan.url.ends_with("/a"), "{}", plan.url);
    for node in &plan.nodes {
        let (prefix, is_reported) = match node.role {
            Some(MemberRole::Querier) => ("/a", true),
            Some(MemberRole::Ruler) => ("", true),
            _ => ("", false),
        };
        assert_eq!(node.route_prefix, prefix, "{}", node.name);
        let flag = "--web.external-url=https://host/a".to_owned();
        assert_eq!(node.arguments.contains(&flag), is_reported, "{}", node.name);
    }
}

#[test]
fn a_command_to_start_again_can_be_pasted() {
    let plan = plan("norn cluster --config.file=Cargo.toml").expect("a plan");
    let command = plan.command_line("target/norn", "gateway").expect("it is planned");
    let start =
        "target/norn gateway '--config.file=/x/my data/cluster/gateway/norn.yml' --config.prometheus-file=";
    assert!(command.starts_with(start), "{command}");
    assert_eq!(shell_word("it's"), "'it'\\''s'");
}

#[test]
fn no_address_is_given_twice() {
    let plan = plan("norn cluster --web.listen-address=127.0.0.1:9090").expect("a plan");
    let mut addresses: Vec<&str> = plan.addresses().map(|(address, _)| address).collect();
    assert_eq!(addresses.len(), 8 + 9 + 3);
    addresses.sort_unstable();
    addresses.dedup();
    assert_eq!(addresses.len(), 8 + 9 + 3);
}

#[test]
fn ports_stay_below_the_end() {
    let error = plan("norn cluster --cluster.base-port=65530").expect_err("too high").to_string();
    assert_eq!(error, "--cluster.base-port 65530 is too high: at most 65514");
}
