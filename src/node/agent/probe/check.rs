//! Runs a single probe or lifecycle hook.
//!
//! Mirrors Kubernetes' `pkg/kubelet/prober/prober.go`.

use super::dial::DialError;
use super::error::{GetError, HttpError};
use super::http::{GetRequest, PROBE_USER_AGENT, TlsVerification, fetch, probe};
use super::{ProbeResult, ProbeTarget, dial, grpc};
use bytes::Bytes;
use raftsman_runtime::interface::{AttachIo, ExecRequest, Pods};
use std::net::{IpAddr, SocketAddr};
use tokio::sync::mpsc;

const MAX_OUTPUT_BYTES: usize = 10 * 1024;
/// The kubelet's, by which servers and their proxies recognize a hook.
const HOOK_USER_AGENT: &str = "kube-lifecycle/1.36";

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Get(#[from] GetError),
    #[error("not an HTTP target")]
    NotHttp,
    /// A hook's action failed, with this output or message.
    #[error("{0}")]
    HookFailed(String),
}

/// How a hook has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookOutcome {
    AsWritten,
    /// An HTTPS hook reached a plain HTTP server at this host and port.
    HttpFallback(String),
}

/// Probes a container once. The caller applies the timeout.
pub async fn check(
    pods: &dyn Pods,
    uid: &str,
    container: &str,
    pod_ip: Option<IpAddr>,
    target: &ProbeTarget,
) -> ProbeResult {
    match target {
        ProbeTarget::Exec(command) => exec(pods, uid, container, command).await,
        ProbeTarget::Tcp { host, port } => match resolve_addresses(host.as_deref(), pod_ip, *port).await {
            Ok(addresses) => match dial::connect(&addresses).await {
                Ok(_) => ProbeResult::Success,
                Err(error) => ProbeResult::Failure(error.to_string()),
            },
            Err(error) => ProbeResult::Failure(error.to_string()),
        },
        ProbeTarget::Http { .. } => match http_request(pod_ip, target).await {
            Ok(request) => probe(request).await,
            Err(error) => ProbeResult::Failure(error.to_string()),
        },
        ProbeTarget::Grpc { port, service } => match pod_address(pod_ip, *port) {
            Ok(address) => grpc::check(address, service).await,
            Err(error) => ProbeResult::Failure(error.to_string()),
        },
    }
}

/// Runs a lifecycle hook. Unlike a probe, an HTTP hook succeeds on any response.
pub async fn run_hook(
    pods: &dyn Pods,
    uid: &str,
    container: &str,
    pod_ip: Option<IpAddr>,
    target: &ProbeTarget,
) -> Result<HookOutcome, CheckError> {
    if let ProbeTarget::Http { .. } = target {
        let request = GetRequest { user_agent: HOOK_USER_AGENT, ..http_request(pod_ip, target).await? };
        return Ok(run_http_hook(request).await?);
    }

    match check(pods, uid, container, pod_ip, target).await {
        ProbeResult::Success | ProbeResult::Warning(_) => Ok(HookOutcome::AsWritten),
        ProbeResult::Failure(error) | ProbeResult::Error(error) => Err(CheckError::HookFailed(error)),
    }
}

/// The kubelet once ignored a hook's scheme, and still falls back to HTTP for the hooks that rely on that.
async fn run_http_hook(mut request: GetRequest) -> Result<HookOutcome, GetError> {
    let error = match fetch(request.clone()).await {
        Ok(_) => return Ok(HookOutcome::AsWritten),
        Err(error @ GetError { source: HttpError::PlainResponse, .. }) => error,
        Err(error) => return Err(error),
    };

    request.https = false;
    request.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("authorization"));
    let host = request.host.clone();

    fetch(request).await.map(|_| HookOutcome::HttpFallback(host)).map_err(|_| error)
}

async fn http_request(pod_ip: Option<IpAddr>, target: &ProbeTarget) -> Result<GetRequest, CheckError> {
    let ProbeTarget::Http { host, port, path, https, headers } = target else {
        return Err(CheckError::NotHttp);
    };
    let addresses = resolve_addresses(host.as_deref(), pod_ip, *port).await?;
    let host = match host {
        Some(ipv6) if ipv6.contains(':') => format!("[{ipv6}]:{port}"),
        Some(host) => format!("{host}:{port}"),
        None => pod_address(pod_ip, *port)?.to_string(),
    };

    let is_host = |(name, _): &&(String, String)| name.eq_ignore_ascii_case("host");
    let host_header = headers.iter().find(is_host).map(|(_, value)| value.clone()).filter(|host| !host.is_empty());
    let headers = headers.iter().filter(|header| !is_host(header)).cloned().collect();
    Ok(GetRequest {
        addresses,
        host,
        host_header,
        path: path.clone(),
        https: *https,
        headers,
        user_agent: PROBE_USER_AGENT,
        verification: TlsVerification::Skip,
    })
}

async fn resolve_addresses(
    host: Option<&str>,
    pod_ip: Option<IpAddr>,
    port: u16,
) -> Result<Vec<SocketAddr>, DialError> {
    match host {
        Some(host) => dial::resolve(host, port).await,
        None => Ok(vec![pod_address(pod_ip, port)?]),
    }
}

fn pod_address(pod_ip: Option<IpAddr>, port: u16) -> Result<SocketAddr, DialError> {
    pod_ip.map(|ip| SocketAddr::new(ip, port)).ok_or(DialError::NoPodIp)
}

async fn exec(pods: &dyn Pods, uid: &str, container: &str, command: &[String]) -> ProbeResult {
    let (sender, mut output) = mpsc::channel::<Bytes>(16);
    let request =
        ExecRequest { container: container.to_owned(), command: command.to_vec(), tty: false, outlives_agent: false };
    let io = AttachIo { stdin: None, stdout: Some(sender.clone()), stderr: Some(sender), resize: None };

    let collect = async move {
        let mut text = Vec::new();
        while let Some(bytes) = output.recv().await {
            let remaining = MAX_OUTPUT_BYTES.saturating_sub(text.len());
            text.extend_from_slice(&bytes[..bytes.len().min(remaining)]);
        }
        String::from_utf8_lossy(&text).trim_end().to_owned()
    };

    let (code, text) = tokio::join!(pods.exec(uid, request, io), collect);
    match code {
        Ok(0) => ProbeResult::Success,
        Ok(code) if text.is_empty() => ProbeResult::Failure(format!("command exited with code {code}")),
        Ok(_) => ProbeResult::Failure(text),
        Err(error) if error.is_transient() => ProbeResult::Error(error.to_string()),
        Err(error) => ProbeResult::Failure(error.to_string()),
    }
}
