//! AWS provider: EC2 route table entries that target the network interface with the node's address.

use super::{CloudRoutes, NodeRoute, RouteResult};
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningError, SigningSettings, sign};
use aws_sigv4::sign::v4;
use ipnet::IpNet;
use raftsman_config::AwsConfig;
use raftsman_util::proxy::Proxies;
use raftsman_util::tls::{TlsError, Trust, client_config};
use reqwest::StatusCode;
use roxmltree::{Document, Node};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use url::form_urlencoded::Serializer;

const VERSION: &str = "2016-11-15";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_ADDRESSES_PER_REQUEST: usize = 100;
const FORM_CONTENT_TYPE: &str = "application/x-www-form-urlencoded; charset=utf-8";

/// An EC2 API client.
pub struct Aws {
    config: AwsConfig,
}

/// A change to a route table.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    Create(IpNet, String),
    Replace(IpNet, String),
}

#[derive(Debug, thiserror::Error)]
enum AwsError {
    #[error("{action} at {endpoint}: {source}")]
    Call { action: &'static str, endpoint: String, source: Box<CallError> },
    #[error("invalid XML response: {0}")]
    InvalidResponse(#[from] Box<roxmltree::Error>),
    #[error("no network interface in {vpc}, the VPC of {table}, has address {address}")]
    NoInterface { vpc: String, table: String, address: IpAddr },
}

/// Why a request to EC2 failed.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(transparent)]
    Endpoint(#[from] url::ParseError),
    #[error(transparent)]
    Credentials(Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    SigningParameters(#[from] v4::signing_params::BuildError),
    #[error(transparent)]
    Signing(#[from] SigningError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error("{code}: {message}")]
    Rejected { code: String, message: String },
    /// An error response without EC2's details.
    #[error("{0}")]
    Status(StatusCode),
}

impl Aws {
    pub fn new(config: AwsConfig) -> Self {
        Self { config }
    }

    fn endpoint(&self) -> String {
        self.config.endpoint.clone().unwrap_or_else(|| format!("https://ec2.{}.amazonaws.com/", self.config.region))
    }

    /// Returns the body of the response.
    async fn call(&self, action: &'static str, parameters: &[(String, String)]) -> Result<String, AwsError> {
        let fixed = [("Action", action), ("Version", VERSION)];
        let body = Serializer::new(String::new()).extend_pairs(fixed).extend_pairs(parameters).finish();

        let response = self.post(body).await;
        response.map_err(|source| AwsError::Call { action, endpoint: self.endpoint(), source: Box::new(source) })
    }

    async fn post(&self, body: String) -> Result<String, CallError> {
        let uri = url::Url::parse(&self.endpoint())?;
        let headers = self.signature_headers(uri.as_str(), &body)?;

        let tls = client_config(Trust::System, None, &[])?;
        let client = reqwest::Client::builder()
            .proxy(reqwest::Proxy::custom(Proxies::from_environment().into_chooser()))
            .tls_backend_preconfigured(tls)
            .timeout(REQUEST_TIMEOUT)
            .build()?;

        let mut request = client.post(uri).header("content-type", FORM_CONTENT_TYPE).body(body);
        for (name, value) in headers {
            request = request.header(name, value);
        }

        let response = request.send().await.map_err(reqwest::Error::without_url)?;
        let status = response.status();
        let text = response.text().await.map_err(reqwest::Error::without_url)?;

        if status.is_success() { Ok(text) } else { Err(parse_error(&text).unwrap_or(CallError::Status(status))) }
    }

    /// The SigV4 headers. Credentials are read for every request, because they are rotated externally.
    fn signature_headers(&self, uri: &str, body: &str) -> Result<Vec<(String, String)>, CallError> {
        let credentials = raftsman_s3::read_credentials(&self.config.credentials_file, None);
        let identity = credentials.map_err(|error| CallError::Credentials(error.into()))?.into();
        let parameters = v4::SigningParams::builder()
            .identity(&identity)
            .region(&self.config.region)
            .name("ec2")
            .time(SystemTime::now())
            .settings(SigningSettings::default())
            .build()?
            .into();

        let headers = std::iter::once(("content-type", FORM_CONTENT_TYPE));
        let request = SignableRequest::new("POST", uri, headers, SignableBody::Bytes(body.as_bytes()));
        let signed = request.and_then(|request| sign(request, &parameters))?;

        let (headers, _) = signed.into_parts().0.into_parts();
        Ok(headers.iter().map(|header| (header.name().to_owned(), header.value().to_owned())).collect())
    }

    /// The network interfaces of a VPC that have these addresses. Other VPCs of the account may use the same addresses.
    async fn interfaces(&self, vpc: &str, addresses: &[IpAddr]) -> Result<HashMap<IpAddr, String>, AwsError> {
        let mut interface_ids = HashMap::new();
        for (v4, filter) in [(true, "addresses.private-ip-address"), (false, "ipv6-addresses.ipv6-address")] {
            let family: Vec<&IpAddr> = addresses.iter().filter(|ip| ip.is_ipv4() == v4).collect();
            for chunk in family.chunks(MAX_ADDRESSES_PER_REQUEST) {
                let filters = [("Filter.1.Name", filter), ("Filter.2.Name", "vpc-id"), ("Filter.2.Value.1", vpc)];
                let mut parameters = filters.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
                let values = chunk.iter().zip(1..).map(|(ip, n)| (format!("Filter.1.Value.{n}"), ip.to_string()));
                parameters.extend(values);

                interface_ids.extend(interfaces(&self.call("DescribeNetworkInterfaces", &parameters).await?)?);
            }
        }

        Ok(interface_ids)
    }

    async fn set_all(&self, routes: &[NodeRoute]) -> Result<Vec<RouteResult>, AwsError> {
        let addresses: Vec<IpAddr> = routes.iter().map(|route| route.address).collect();
        let mut failures: BTreeMap<IpNet, RouteResult> = BTreeMap::new();
        let mut by_vpc: HashMap<String, HashMap<IpAddr, String>> = HashMap::new();

        for table in self.tables().await? {
            let interfaces = match by_vpc.entry(table.vpc.clone()) {
                Entry::Occupied(existing_entry) => existing_entry.into_mut(),
                Entry::Vacant(new) => new.insert(self.interfaces(&table.vpc, &addresses).await?),
            };

            let mut desired = Vec::new();
            for route in routes {
                match interfaces.get(&route.address) {
                    Some(interface) => desired.push((route.pods, interface.clone())),
                    None => {
                        let vpc = table.vpc.clone();
                        let error = AwsError::NoInterface { vpc, table: table.id.clone(), address: route.address };
                        failures.insert(route.pods, Err(Arc::new(error)));
                    }
                }
            }

            for change in changes(&table.routes, &desired) {
                let (action, pods, interface) = match change {
                    Change::Create(pods, interface) => ("CreateRoute", pods, interface),
                    Change::Replace(pods, interface) => ("ReplaceRoute", pods, interface),
                };
                let mut parameters = route(&table.id, &pods);
                parameters.push(("NetworkInterfaceId".to_owned(), interface));
                if let Err(error) = self.call(action, &parameters).await {
                    failures.insert(pods, Err(Arc::new(error)));
                }
            }
        }

        Ok(routes.iter().map(|route| failures.get(&route.pods).cloned().unwrap_or(Ok(()))).collect())
    }

    /// The configured route tables and their routes.
    async fn tables(&self) -> Result<Vec<Table>, AwsError> {
        let ids = self.config.route_tables.iter().zip(1..).map(|(id, n)| (format!("RouteTableId.{n}"), id.clone()));
        tables(&self.call("DescribeRouteTables", &ids.collect::<Vec<_>>()).await?)
    }

    async fn remove_all(&self, routes: &[NodeRoute]) -> Result<Vec<RouteResult>, AwsError> {
        let tables = self.tables().await?;
        let mut results = Vec::new();
        for NodeRoute { pods, .. } in routes {
            let mut removed = Ok(());
            for table in tables.iter().filter(|table| table.routes.contains_key(pods)) {
                removed = removed.and(self.call("DeleteRoute", &route(&table.id, pods)).await.map(drop));
            }
            results.push(removed.map_err(|error| Arc::new(error) as _));
        }
        Ok(results)
    }
}

#[async_trait::async_trait]
impl CloudRoutes for Aws {
    async fn set(&self, routes: &[NodeRoute]) -> Vec<RouteResult> {
        self.set_all(routes).await.unwrap_or_else(|error| fail_all(routes, error))
    }

    async fn remove(&self, routes: &[NodeRoute]) -> Vec<RouteResult> {
        self.remove_all(routes).await.unwrap_or_else(|error| fail_all(routes, error))
    }

    fn needs_resync(&self) -> bool {
        true
    }
}

fn fail_all(routes: &[NodeRoute], error: AwsError) -> Vec<RouteResult> {
    vec![Err(Arc::new(error)); routes.len()]
}

/// The changes that bring a table to the desired state. Assumes that nothing else routes the pod CIDRs.
fn changes(existing: &HashMap<IpNet, String>, desired: &[(IpNet, String)]) -> Vec<Change> {
    let change = |(pods, interface): &(IpNet, String)| match existing.get(pods) {
        Some(current) if current == interface => None,
        Some(_) => Some(Change::Replace(*pods, interface.clone())),
        None => Some(Change::Create(*pods, interface.clone())),
    };
    desired.iter().filter_map(change).collect()
}

fn route(table: &str, pods: &IpNet) -> Vec<(String, String)> {
    let range = if pods.addr().is_ipv4() { "DestinationCidrBlock" } else { "DestinationIpv6CidrBlock" };
    vec![("RouteTableId".to_owned(), table.to_owned()), (range.to_owned(), pods.to_string())]
}

fn parse(text: &str) -> Result<Document<'_>, AwsError> {
    Ok(Document::parse(text).map_err(Box::new)?)
}

/// The items of the lists of this name below an element.
fn items<'a, 'i: 'a>(element: Node<'a, 'i>, list: &'static str) -> impl Iterator<Item = Node<'a, 'i>> {
    let lists = element.children().filter(move |child| child.has_tag_name(list));
    lists.flat_map(|list| list.children()).filter(|item| item.is_element())
}

fn text<'a, 'i: 'a>(element: Node<'a, 'i>, name: &str) -> Option<&'a str> {
    element.children().find(|child| child.has_tag_name(name))?.text()
}

fn interfaces(response: &str) -> Result<HashMap<IpAddr, String>, AwsError> {
    let document = parse(response)?;
    let mut interface_ids = HashMap::new();
    for interface in items(document.root_element(), "networkInterfaceSet") {
        let Some(id) = text(interface, "networkInterfaceId") else { continue };
        let v4 = items(interface, "privateIpAddressesSet").filter_map(|item| text(item, "privateIpAddress"));
        let v6 = items(interface, "ipv6AddressesSet").filter_map(|item| text(item, "ipv6Address"));
        interface_ids.extend(v4.chain(v6).filter_map(|ip| Some((ip.parse().ok()?, id.to_owned()))));
    }

    Ok(interface_ids)
}

struct Table {
    id: String,
    vpc: String,
    /// Destinations and their network interfaces; empty for other targets.
    routes: HashMap<IpNet, String>,
}

fn tables(response: &str) -> Result<Vec<Table>, AwsError> {
    let document = parse(response)?;
    let tables = items(document.root_element(), "routeTableSet").filter_map(|table| {
        let routes = items(table, "routeSet").filter_map(|route| {
            let range = text(route, "destinationCidrBlock").or_else(|| text(route, "destinationIpv6CidrBlock"))?;
            Some((range.parse().ok()?, text(route, "networkInterfaceId").unwrap_or_default().to_owned()))
        });
        let id = text(table, "routeTableId")?;
        let vpc = text(table, "vpcId").unwrap_or_default();
        Some(Table { id: id.to_owned(), vpc: vpc.to_owned(), routes: routes.collect() })
    });
    Ok(tables.collect())
}

fn parse_error(response: &str) -> Option<CallError> {
    let document = parse(response).ok()?;
    let error = document.descendants().find(|element| element.has_tag_name("Error"))?;
    Some(CallError::Rejected { code: text(error, "Code")?.to_owned(), message: text(error, "Message")?.to_owned() })
}
