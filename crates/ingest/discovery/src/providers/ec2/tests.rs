//! Against an endpoint of the test's own.

use axum::Router;
use axum::routing::post;
use config::http_client::Sigv4Config;
use config::{HttpClient, Secret};

use super::*;

const ZONES: &str = "<DescribeAvailabilityZonesResponse><availabilityZoneInfo><item><zoneName>eu-west-2a</zoneName>\
    <zoneId>euw2-az2</zoneId></item></availabilityZoneInfo></DescribeAvailabilityZonesResponse>";

fn instance(id: &str, address: &str) -> String {
    format!(
        "<item><instanceId>{id}</instanceId><imageId>ami-1</imageId><instanceState><code>16</code><name>running</name>\
         </instanceState><dnsName/><instanceType>t3.micro</instanceType><placement><availabilityZone>eu-west-2a\
         </availabilityZone></placement><subnetId>s-1</subnetId><vpcId>v-1</vpcId>{address}<tagSet><item><key>Name</key>\
         <value>web &amp; more</value></item></tagSet><networkInterfaceSet><item><subnetId>s-1</subnetId></item>\
         </networkInterfaceSet></item>"
    )
}

fn page(instances: &str, next: &str) -> String {
    format!(
        "<?xml version=\"1.0\"?><DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\">\
         <reservationSet><item><ownerId>7</ownerId><instancesSet>{instances}</instancesSet></item></reservationSet>{next}\
         </DescribeInstancesResponse>"
    )
}

#[tokio::test]
async fn instances_come_page_by_page() {
    let respond = async |headers: HeaderMap, form: String| {
        let signed = headers["authorization"].to_str().expect("text");
        assert!(signed.starts_with("AWS4-HMAC-SHA256 Credential=AK/"), "{signed}");
        assert!(signed.contains("/eu-west-2/ec2/aws4_request"), "{signed}");
        if form.starts_with("Action=DescribeAvailabilityZones") {
            return (StatusCode::OK, ZONES.to_owned());
        }
        assert!(form.contains("&Filter.1.Name=tag%3AName&Filter.1.Value.1=a&Filter.1.Value.2=b"), "{form}");
        let address = "<privateIpAddress>10.0.0.1</privateIpAddress>";
        if form.contains("&NextToken=t%2F1") {
            let ipv6 = "<networkInterfaceSet><item><ipv6AddressesSet><item><ipv6Address>fd00::1</ipv6Address></item>\
                <item><ipv6Address>fd00::2</ipv6Address><isPrimaryIpv6>true</isPrimaryIpv6></item></ipv6AddressesSet>";
            return (
                StatusCode::OK,
                page(&instance("i-2", "").replace("<networkInterfaceSet><item>", ipv6), ""),
            );
        }
        let instances = instance("i-0", "") + &instance("i-1", address);
        (StatusCode::OK, page(&instances, "<nextToken>t/1</nextToken>"))
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = HttpUrl::parse(&format!("http://{}/", listener.local_addr().expect("bound")));
    let router = Router::new().route("/", post(respond));
    let server = tokio::spawn(async move { axum::serve(listener, router).await.expect("it serves") });
    let mut discoverer = Ec2Discoverer::new(&Ec2Discovery {
        endpoint: Some(endpoint.expect("a URL")),
        sigv4: Box::new(Sigv4Config {
            service: "ec2".to_owned(),
            region: Some("eu-west-2".to_owned()),
            keys: Some(("AK".to_owned(), Secret::new("SK"))),
            profile: None,
            role: None,
            uses_fips_sts: false,
            sts_http: HttpClient::default(),
        }),
        port: 9100,
        filters: vec![Ec2Filter {
            name: "tag:Name".to_owned(),
            values: vec!["a".to_owned(), "b".to_owned()],
        }],
        refresh_interval_ms: 1000,
        http: HttpClient::default(),
    });
    let found =
        discoverer.discover().await.expect("it answers").remove("").expect("the only part").expect("groups");
    let ids: Vec<&str> = found[0].targets.iter().map(|target| target.get("__meta_ec2_instance_id")).collect();
    assert_eq!(ids, ["i-1", "i-2"], "an instance without an address is no target");
    let expected = r#"{__address__="10.0.0.1:9100", __meta_ec2_ami="ami-1", __meta_ec2_availability_zone="eu-west-2a", __meta_ec2_availability_zone_id="euw2-az2", __meta_ec2_instance_id="i-1", __meta_ec2_instance_state="running", __meta_ec2_instance_type="t3.micro", __meta_ec2_owner_id="7", __meta_ec2_primary_subnet_id="s-1", __meta_ec2_private_ip="10.0.0.1", __meta_ec2_region="eu-west-2", __meta_ec2_subnet_id=",s-1,", __meta_ec2_tag_Name="web & more", __meta_ec2_vpc_id="v-1"}"#;
    assert_eq!(found[0].targets[0].to_string(), expected);
    let of_ipv6 =
        ["__address__", "__meta_ec2_default_ipv6_address"].map(|name| found[0].targets[1].get(name));
    assert_eq!(of_ipv6, ["[fd00::2]:9100", "fd00::2"]);
    server.abort();
    let refusal =
        "<Response><Errors><Error><Code>AuthFailure</Code><Message>no</Message></Error></Errors></Response>";
    assert_eq!(api::error_message(refusal).as_deref(), Some("AuthFailure: no"));
}
