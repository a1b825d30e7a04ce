//! Tools whose first contact is not the usual one: a server that has not started, a standalone, a discovery that fails.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::harness::{NornProcess, free_ports, norn_binary};

#[tokio::test]
async fn tools_retry_until_the_server_is_reachable() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(4);
    let grpc = format!("127.0.0.1:{}", port + 1);
    let _norn = NornProcess::standalone(dir.path(), port, &[&format!("--grpc.listen-address={grpc}")]).await;
    for (command, server_port) in [
        ("query 1 --url=http://", port),
        ("backup --objstore.dir=data/objects --to.dir=copy --cluster.address=", port + 1),
    ] {
        let address = format!("127.0.0.1:{}", server_port + 2);
        let mut tool = Command::new(norn_binary());
        tool.args(format!("{command}{address}").split(' ')).current_dir(dir.path()).kill_on_drop(true);
        let mut tool = tool.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the binary starts");
        let mut errors = BufReader::new(tool.stderr.take().expect("it is piped")).lines();
        let first = errors.next_line().await.expect("text").expect("a line");
        assert!(first.starts_with("retrying"), "{first}");

        let listener = tokio::net::TcpListener::bind(address).await.expect("the port is free");
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut server =
                    tokio::net::TcpStream::connect(("127.0.0.1", server_port)).await.expect("it listens");
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
            }
        });
        let status = tool.wait().await.expect("it ends");
        assert!(status.success(), "{command}: {:?}", errors.next_line().await);
    }
}

#[tokio::test]
async fn admin_reaches_the_ingester_of_a_standalone() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(2);
    let grpc = format!("127.0.0.1:{}", port + 1);
    let _norn = NornProcess::standalone(dir.path(), port, &[&format!("--grpc.listen-address={grpc}")]).await;
    let mut tool = Command::new(norn_binary());
    tool.args(["admin", "members", "--cluster.address", &grpc]).current_dir(dir.path());
    let output = tool.output().await.expect("it runs");
    let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    assert!(
        output.status.success() && !said.contains("does not report") && !said.contains("no answer"),
        "{said}"
    );
}

#[tokio::test]
async fn check_sd_fails_when_a_file_of_targets_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = "scrape_configs: [{job_name: a, file_sd_configs: [{files: [targets.yml]}]}]\n";
    std::fs::write(dir.path().join("norn.yml"), config).expect("a file");
    for (targets, is_valid) in [("[{targets: ['127.0.0.1:1']}]", true), ("[{target: 1}]", false)] {
        std::fs::write(dir.path().join("targets.yml"), targets).expect("a file");
        let mut tool = Command::new(norn_binary());
        let output = tool.args(["check", "sd", "norn.yml", "a"]).current_dir(dir.path()).output().await;
        assert_eq!(output.expect("it runs").status.success(), is_valid, "{targets}");
    }
}
