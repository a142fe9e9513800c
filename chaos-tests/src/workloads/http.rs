//! HTTP traffic: through every node's node port from outside, and by ClusterIP and DNS name from a pod on every node.

use super::policy::RESTRICTED_PORT;
use super::{Context, NAMESPACE, PodLogDir, Workload, setup};
use crate::record::{Request, RequestError, Stream};
use crate::steps::BUSYBOX;
use anyhow::{Context as _, Result, bail};
use async_trait::async_trait;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The interval between two requests through one node.
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// Longer than any request takes on a loaded machine. Gaps without a success are checked separately.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The Service's port on every node.
pub(super) const PORT: u16 = 30080;

pub(super) struct Http;

fn servers() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: 3
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 5
      topologySpreadConstraints:
      - {{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {{matchLabels: {{app: web}}}}}}
      containers: [{}]
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{type: NodePort, selector: {{app: web}}, ports: [{{port: 80, targetPort: 8080, nodePort: {PORT}}}]}}
"#,
        setup::web_container_with(&format!("httpd -p {RESTRICTED_PORT} -h /www;"))
    )
}

/// A pod that sends requests and logs their results. It stays on its node through all faults.
fn client_pod(node: &str, ip: &str, dir: &str) -> String {
    format!(
        r#"---
apiVersion: v1
kind: Pod
metadata: {{name: ask-{node}, labels: {{app: ask}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  tolerations: [{{operator: Exists}}]
  volumes: [{{name: podlogs, hostPath: {{path: {dir}}}}}]
  containers:
  - name: c
    image: {BUSYBOX}
    volumeMounts: [{{name: podlogs, mountPath: /podlogs}}]
    command:
    - sh
    - -c
    - |
      instance=$(cat /proc/sys/kernel/random/uuid)
      ask() {{
        read up rest < /proc/uptime
        if why=$(timeout 8 wget -qO /dev/null "$2" 2>&1); then result=ok; else result="failed "$why; fi
        read end rest < /proc/uptime
        echo "$up {node} $instance $1 $end $result" >> /podlogs/ask-{node}
      }}
      # Side by side, likewise.
      again() {{ while true; do ask $1 $2; sleep 0.8; done; }}
      again ip http://{ip}/ &
      again dns http://web.{NAMESPACE}.svc.cluster.local/ &
      sleep 0.4
      again ip http://{ip}/ &
      again dns http://web.{NAMESPACE}.svc.cluster.local/
"#
    )
}

/// Sends one request. Anything but a 200 response is an error.
pub(crate) async fn fetch_page(address: &str) -> Result<()> {
    fetch_page_of("web", address).await
}

/// Like [`fetch_page`], for another host name.
pub(super) async fn fetch_page_of(host: &str, address: &str) -> Result<()> {
    // A lost handshake and a silent server have different causes.
    let mut stage = "connecting";
    let fetch = async {
        let mut stream = TcpStream::connect(address).await?;
        stage = "connected";
        stream.write_all(format!("GET / HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes()).await?;

        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        match response.lines().next() {
            Some(first) if first.contains(" 200 ") => Ok(()),
            first => bail!("unexpected response: {first:?}"),
        }
    };

    let result = tokio::time::timeout(REQUEST_TIMEOUT, fetch).await;
    result.with_context(|| format!("no response within {} s ({stage})", REQUEST_TIMEOUT.as_secs()))?
}

fn request_error(error: &anyhow::Error) -> RequestError {
    RequestError { message: format!("{error:#}"), io_kind: error.downcast_ref::<io::Error>().map(io::Error::kind) }
}

/// Polls `address` until the workloads stop. Requests run concurrently, so that a hanging one does not hide the
/// recovery.
pub(super) async fn poll_continuously(c: &Context, stream: Stream, through: &'static str, address: &str) {
    let mut tasks = tokio::task::JoinSet::new();
    while !c.is_stopped() {
        let context = c.clone();
        let address = address.to_owned();
        tasks.spawn(async move {
            let at = context.now();
            let error = fetch_page(&address).await.err().map(|error| request_error(&error));
            context.record_request(stream, through, at, error);
        });

        c.pause(REQUEST_INTERVAL).await;
        while tasks.try_join_next().is_some() {}
    }

    while tasks.join_next().await.is_some() {}
}

/// Parses a client pod's message: `ip END ok` or `dns END failed REASON`.
fn parse_request(node: &str, at: Duration, message: &str, offset: Duration) -> Option<Request> {
    let mut fields = message.splitn(4, ' ');
    let stream = if fields.next()? == "ip" { Stream::ClusterIp } else { Stream::Dns };
    let end = Duration::try_from_secs_f64(fields.next()?.parse().ok()?).ok()?.saturating_sub(offset);
    let failed = fields.next()? == "failed";
    let reason = fields.next().unwrap_or_default().trim();
    let error =
        failed.then(|| RequestError::from_message(if reason.is_empty() { "no page within 8 s" } else { reason }));

    Some(Request {
        stream,
        through: node.to_owned(),
        keep_alive_client: None,
        at,
        duration: end.saturating_sub(at),
        error,
    })
}

/// The requests that the client pod on `node` has made since the start of the run.
pub(crate) fn client_pod_requests(log_dir: &PodLogDir, node: &str, offset: Duration) -> Vec<Request> {
    let lines = log_dir.read(offset).remove(&format!("ask-{node}")).unwrap_or_default();
    let requests = lines.iter().filter(|line| line.at > Duration::ZERO);
    requests.filter_map(|line| parse_request(node, line.at, &line.message, offset)).collect()
}

#[async_trait]
impl Workload for Http {
    fn name(&self) -> &'static str {
        "HTTP"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.apply(servers()).await?;
        c.kubectl("rollout status deployment/web --timeout=120s --request-timeout=0").await?;
        let ip = c.kubectl("get service web -ojsonpath={.spec.clusterIP}").await?;
        let dir = c.log_dir.dir().display().to_string();
        c.apply(c.cluster.nodes().iter().map(|node| client_pod(node, &ip, &dir)).collect()).await?;
        c.kubectl("wait --for=condition=Ready pod -l app=ask --timeout=60s --request-timeout=0").await.map(drop)
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let node = |node: &'static str| async move {
            poll_continuously(c, Stream::NodePort, node, &c.node_port_address(node)?).await;
            Ok(())
        };
        futures::future::join_all(c.cluster.nodes().map(node)).await.into_iter().collect()
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let end = c.now();
        for node in c.cluster.nodes() {
            let requests =
                client_pod_requests(&c.log_dir, node, c.uptime()).into_iter().filter(|request| request.at < end);
            c.record.lock().requests.extend(requests);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_reset_keeps_its_error_kind() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        // Closing a socket with unread data sends a reset.
        let reset = async { listener.accept().await.unwrap().0.peek(&mut [0]).await.unwrap() };
        let (result, _) = tokio::join!(fetch_page(&address), reset);
        assert_eq!(request_error(&result.unwrap_err()).io_kind, Some(io::ErrorKind::ConnectionReset));
    }

    #[test]
    fn parses_client_pod_lines() {
        let at = Duration::from_millis(1500);
        let offset = Duration::from_secs(10);

        let good = parse_request("n1", at, "ip 11.75 ok", offset);
        let duration = Duration::from_millis(250);
        let through = "n1".to_owned();
        assert_eq!(
            good,
            Some(Request { stream: Stream::ClusterIp, through, keep_alive_client: None, at, duration, error: None })
        );

        let bad =
            parse_request("n1", at, "dns 13.50 failed wget: bad address", offset).and_then(|request| request.error);
        assert_eq!(bad, Some(RequestError::from_message("wget: bad address")));

        assert_eq!(parse_request("n1", at, "ip", offset), None);
    }
}
