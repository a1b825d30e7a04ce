//! Uses a local DNS server of the test.

use std::net::SocketAddr;
use std::str::FromStr;

use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::{A, AAAA, CNAME, MX, NS, SRV};
use hickory_resolver::proto::rr::{Name, Record};
use tokio::net::UdpSocket;

use super::*;

/// What the server knows: records by name.
fn zone(name: &str) -> Option<Vec<RData>> {
    let to = |name: &str| Name::from_str(name).expect("a name");
    match name {
        "_http._tcp.shop.test." => Some(vec![
            RData::SRV(SRV::new(0, 5, 8080, to("a.shop.test."))),
            RData::SRV(SRV::new(0, 5, 8081, to("b.shop.test."))),
        ]),
        "hosts.test." => Some(vec![
            RData::CNAME(CNAME(to("other.test."))),
            RData::A(A("10.0.0.1".parse().expect("an address"))),
            RData::AAAA(AAAA("fd00::1".parse().expect("an address"))),
        ]),
        "mail.test." => Some(vec![RData::MX(MX::new(10, to("mx.test."))), RData::NS(NS(to("ns.test.")))]),
        "tasks.shop_exporter." => Some(vec![RData::NS(NS(to("xn--bcher-kva.test.")))]),
        "broken.test." => None,
        _ => Some(Vec::new()),
    }
}

/// Answers from the zone until the test ends.
async fn serve(socket: UdpSocket) {
    let mut buffer = vec![0; 4096];
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await.expect("the socket stays open");
        let question = Message::from_vec(&buffer[..length]).expect("a DNS message");
        let query = question.queries[0].clone();
        let mut response = Message::response(question.metadata.id, question.metadata.op_code);
        response.add_query(query.clone());
        match zone(&query.name().to_string()) {
            None => response.metadata.response_code = ResponseCode::ServFail,
            Some(records) => {
                if records.is_empty() {
                    response.metadata.response_code = ResponseCode::NXDomain;
                }
                let is_meant = |data: &RData| data.record_type() == query.query_type();
                for data in records.into_iter().filter(is_meant) {
                    response.add_answer(Record::from_rdata(query.name().clone(), 60, data));
                }
            }
        }
        socket.send_to(&response.to_vec().expect("it encodes"), from).await.expect("the resolver listens");
    }
}

fn resolver(server: SocketAddr) -> TokioResolver {
    let mut connection = ConnectionConfig::udp();
    connection.port = server.port();
    let server = NameServerConfig::new(server.ip(), true, vec![connection]);
    let config = ResolverConfig::from_name_servers(vec![server]);
    TokioResolver::builder_with_config(config, TokioRuntimeProvider::default()).build().expect("a resolver")
}

#[tokio::test]
async fn records_become_targets() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
    let resolver = resolver(socket.local_addr().expect("bound"));
    let server = tokio::spawn(serve(socket));
    let resolve = async |name: &str, record_type, port| {
        let names = vec![name.to_owned()];
        let names = DnsDiscovery { names, record_type, port, refresh_interval_ms: 60_000 };
        let groups = look_up(&names, &resolver).await.remove(name).expect("a part for each name");
        let groups = groups.map_err(|error| service::chain(&*error))?;
        Ok::<Vec<String>, String>(groups[0].targets.iter().map(ToString::to_string).collect())
    };
    let srv = resolve("_http._tcp.shop.test.", DnsRecordType::Srv, 0).await.expect("it answers");
    assert_eq!(
        srv,
        [
            r#"{__address__="a.shop.test:8080", __meta_dns_name="_http._tcp.shop.test.", __meta_dns_srv_record_port="8080", __meta_dns_srv_record_target="a.shop.test."}"#,
            r#"{__address__="b.shop.test:8081", __meta_dns_name="_http._tcp.shop.test.", __meta_dns_srv_record_port="8081", __meta_dns_srv_record_target="b.shop.test."}"#,
        ]
    );
    for (name, record_type, expected) in [
        ("hosts.test.", DnsRecordType::A, r#"{__address__="10.0.0.1:90", __meta_dns_name="hosts.test."}"#),
        (
            "hosts.test.",
            DnsRecordType::Aaaa,
            r#"{__address__="[fd00::1]:90", __meta_dns_name="hosts.test."}"#,
        ),
        (
            "mail.test.",
            DnsRecordType::Mx,
            r#"{__address__="mx.test:90", __meta_dns_mx_record_target="mx.test.", __meta_dns_name="mail.test."}"#,
        ),
        (
            "mail.test.",
            DnsRecordType::Ns,
            r#"{__address__="ns.test:90", __meta_dns_name="mail.test.", __meta_dns_ns_record_target="ns.test."}"#,
        ),
        (
            "tasks.shop_exporter.",
            DnsRecordType::Ns,
            r#"{__address__="xn--bcher-kva.test:90", __meta_dns_name="tasks.shop_exporter.", __meta_dns_ns_record_target="xn--bcher-kva.test."}"#,
        ),
    ] {
        assert_eq!(resolve(name, record_type, 90).await, Ok(vec![expected.to_owned()]), "{name}");
    }
    assert_eq!(resolve("none.test.", DnsRecordType::A, 90).await, Ok(Vec::new()));
    let error = resolve("broken.test.", DnsRecordType::A, 90).await.expect_err("nobody can tell");
    assert!(error.starts_with("could not resolve \"broken.test.\""), "{error}");
    server.abort();
}
