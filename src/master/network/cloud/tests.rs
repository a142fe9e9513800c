//! Tests against a mock EC2 server.

use super::aws::Aws;
use super::{CloudRoutes, NodeRoute};
use raftsman_config::AwsConfig;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The route table and a log of the calls.
#[derive(Default)]
struct Ec2 {
    routes: BTreeMap<String, String>,
    calls: Vec<String>,
}

impl Ec2 {
    fn handle(&mut self, params: &HashMap<String, String>) -> (u16, String) {
        let range = params.get("DestinationCidrBlock").or_else(|| params.get("DestinationIpv6CidrBlock")).cloned();
        let action = params["Action"].clone();
        self.calls.push(range.as_ref().map_or(action.clone(), |range| format!("{action} {range}")));

        let error_response = |code: &str, message: &str| {
            let error = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
            (400, format!("<Response><Errors>{error}</Errors><RequestID>x</RequestID></Response>"))
        };
        let known = range.as_ref().is_some_and(|range| self.routes.contains_key(range));

        match (action.as_str(), range) {
            ("DescribeNetworkInterfaces", _) => {
                let addresses = params.iter().filter(|(name, _)| name.starts_with("Filter.1.Value."));
                // No interface has this address.
                let items = addresses.filter(|(_, ip)| *ip != "10.0.0.9").map(|(_, ip)| {
                    let v6 = ip.contains(':');
                    let list = if v6 { "ipv6AddressesSet" } else { "privateIpAddressesSet" };
                    let name = if v6 { "ipv6Address" } else { "privateIpAddress" };
                    let id = format!("eni-{}", ip.rsplit(['.', ':']).next().unwrap());
                    format!(
                        "<item><networkInterfaceId>{id}</networkInterfaceId><{list}><item><{name}>{ip}</{name}></item></{list}></item>"
                    )
                });
                let mut items: String = items.collect();

                // Another VPC of the account uses the same addresses.
                let filter = |name: &str| params.get(name).map(String::as_str);
                if (filter("Filter.2.Name"), filter("Filter.2.Value.1")) != (Some("vpc-id"), Some("vpc-1")) {
                    items = format!("{items}{}", items.replace("eni-", "eni-of-other-vpc-"));
                }

                (200, wrapped("DescribeNetworkInterfaces", "networkInterfaceSet", &items))
            }
            ("DescribeRouteTables", _) => {
                let routes = self.routes.iter().map(|(range, to)| {
                    let name = if range.contains(':') { "destinationIpv6CidrBlock" } else { "destinationCidrBlock" };
                    format!("<item><{name}>{range}</{name}><networkInterfaceId>{to}</networkInterfaceId></item>")
                });
                let routes = routes.collect::<String>();

                let local =
                    "<item><destinationCidrBlock>10.0.0.0/16</destinationCidrBlock><gatewayId>local</gatewayId></item>";
                let id = &params["RouteTableId.1"];
                let table = format!(
                    "<item><routeTableId>{id}</routeTableId><vpcId>vpc-1</vpcId><routeSet>{local}{routes}</routeSet></item>"
                );
                (200, wrapped("DescribeRouteTables", "routeTableSet", &table))
            }
            ("CreateRoute", Some(_)) if known => error_response("RouteAlreadyExists", "The route exists"),
            ("ReplaceRoute" | "DeleteRoute", Some(_)) if !known => {
                error_response("InvalidRoute.NotFound", "There is none")
            }
            ("CreateRoute" | "ReplaceRoute", Some(range)) => {
                self.routes.insert(range, params["NetworkInterfaceId"].clone());
                (200, wrapped(&action, "return", "true"))
            }
            ("DeleteRoute", Some(range)) => {
                self.routes.remove(&range);
                (200, wrapped(&action, "return", "true"))
            }
            _ => error_response("InvalidAction", &action),
        }
    }
}

fn wrapped(action: &str, list: &str, inner: &str) -> String {
    let namespace = "http://ec2.amazonaws.com/doc/2016-11-15/";
    format!(
        "<{action}Response xmlns=\"{namespace}\"><requestId>x</requestId><{list}>{inner}</{list}></{action}Response>"
    )
}

async fn serve(mut stream: TcpStream, ec2: Arc<Mutex<Ec2>>) {
    let mut read = Vec::new();
    let (head, body) = loop {
        let mut buffer = [0; 4096];
        let length = stream.read(&mut buffer).await.unwrap();
        read.extend_from_slice(&buffer[..length]);

        let text = String::from_utf8_lossy(&read).into_owned();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let head = head.to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
        if body.len() >= length.unwrap_or(0) {
            break (head, body.to_owned());
        }
    };

    let params = url::form_urlencoded::parse(body.as_bytes()).into_owned().collect();
    let signed = head.contains("authorization: aws4-hmac-sha256 credential=akid/")
        && head.contains("/eu-central-1/ec2/aws4_request")
        && head.contains("x-amz-security-token: token");

    let (status, text) = match signed {
        true => ec2.lock().unwrap().handle(&params),
        false => (
            401,
            "<Response><Errors><Error><Code>AuthFailure</Code><Message>who?</Message></Error></Errors></Response>"
                .to_owned(),
        ),
    };

    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{text}", text.len());
    stream.write_all(response.as_bytes()).await.unwrap();
}

/// The mock server, and a client with these credentials.
async fn cloud(dir: &std::path::Path, credentials: &str) -> (Arc<Mutex<Ec2>>, Aws) {
    // The binary does this at startup.
    let _ = rustls::crypto::CryptoProvider::clone(&raftsman_util::tls::provider()).install_default();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Some(format!("http://{}/", listener.local_addr().unwrap()));
    let ec2 = Arc::<Mutex<Ec2>>::default();

    let served = Arc::clone(&ec2);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            serve(stream, Arc::clone(&served)).await;
        }
    });

    let credentials_file = dir.join("credentials");
    std::fs::write(&credentials_file, credentials).unwrap();
    let config = AwsConfig {
        region: "eu-central-1".to_owned(),
        route_tables: vec!["rtb-1".to_owned()],
        endpoint,
        credentials_file,
    };

    (ec2, Aws::new(config))
}

const CREDENTIALS: &str =
    "[default]\naws_access_key_id = AKID\naws_secret_access_key = SECRET\naws_session_token = TOKEN\n";

fn route(n: u8, pods: &str, address: &str) -> NodeRoute {
    NodeRoute { node: format!("n{n}"), pods: pods.parse().unwrap(), address: address.parse().unwrap() }
}

#[tokio::test]
async fn routes_target_the_network_interfaces_of_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let (ec2, aws) = cloud(dir.path(), CREDENTIALS).await;
    let mut all = vec![
        route(1, "10.244.1.0/24", "10.0.0.1"),
        route(1, "fd00:244:1::/64", "fd00::1"),
        route(2, "10.244.2.0/24", "10.0.0.2"),
    ];

    assert!(aws.set(&all).await.iter().all(Result::is_ok));
    let targets = || ec2.lock().unwrap().routes.iter().map(|(range, to)| format!("{range} {to}")).collect::<Vec<_>>();
    assert_eq!(targets(), ["10.244.1.0/24 eni-1", "10.244.2.0/24 eni-2", "fd00:244:1::/64 eni-1"]);

    // The second node moves to another machine, and a node outside this cloud is added.
    ec2.lock().unwrap().calls.clear();
    all[2] = route(2, "10.244.2.0/24", "10.0.0.7");
    all.push(route(9, "10.244.9.0/24", "10.0.0.9"));
    let results = aws.set(&all).await;
    assert!(
        results[..3].iter().all(Result::is_ok) && results[3].as_ref().unwrap_err().to_string().contains("10.0.0.9"),
        "{results:?}"
    );

    let calls = std::mem::take(&mut ec2.lock().unwrap().calls);
    assert_eq!(calls.last().unwrap(), "ReplaceRoute 10.244.2.0/24");
    assert!(!calls.iter().any(|call| call.starts_with("CreateRoute")), "{calls:?}");

    // Removing a missing route succeeds.
    assert!(aws.remove(&[all[0].clone(), all[3].clone()]).await.iter().all(Result::is_ok));
    assert_eq!(targets(), ["10.244.2.0/24 eni-7", "fd00:244:1::/64 eni-1"]);
}

#[tokio::test]
async fn errors_include_the_ec2_code_and_message() {
    let dir = tempfile::tempdir().unwrap();
    let (_, aws) = cloud(dir.path(), &CREDENTIALS.replace("AKID", "OTHER")).await;
    let one = [route(1, "10.244.1.0/24", "10.0.0.1")];
    let reason = aws.set(&one).await.remove(0).unwrap_err().to_string();
    assert!(reason.contains("AuthFailure: who?") && reason.starts_with("DescribeRouteTables at http://"), "{reason}");
    std::fs::write(dir.path().join("credentials"), "[default]\n").unwrap();
    let reason = aws.set(&one).await.remove(0).unwrap_err().to_string();
    assert!(reason.ends_with("has no aws_access_key_id"), "{reason}");
}

#[tokio::test]
async fn fields_of_different_profiles_are_not_mixed() {
    let dir = tempfile::tempdir().unwrap();
    let saved = format!("\u{feff}# aws_access_key_id = OLD\n\n{CREDENTIALS}[other]\naws_access_key_id = OTHER\n");
    let (_, aws) = cloud(dir.path(), &saved.replace('\n', "\r\n")).await;
    let one = [route(1, "10.244.1.0/24", "10.0.0.1")];
    aws.set(&one).await.remove(0).unwrap();
    // The mock insists on the session token, which now belongs to the second profile.
    let split = CREDENTIALS.replace("aws_session_token", "[other]\naws_session_token");
    std::fs::write(dir.path().join("credentials"), split).unwrap();
    assert!(aws.set(&one).await.remove(0).unwrap_err().to_string().contains("AuthFailure"));
}
