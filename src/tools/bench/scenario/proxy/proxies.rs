//! Starts the built-in proxy and nginx with equivalent configurations, and one worker each.

use super::{Protocol, ProxyOptions};
use crate::cluster::Process;
use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_pki::{CertificateAuthority, Credentials};
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The host that clients name over TLS. They never resolve it.
pub(super) const TLS_HOST: &str = "bench.test";

/// How long a proxy may take to become ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Proxy {
    pub system: &'static str,
    pub process: Process,
    pub address: SocketAddr,
    /// Serves `/readyz`. The built-in proxy listens before it has routes.
    status: Option<SocketAddr>,
}

impl Proxy {
    pub(super) async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + STARTUP_TIMEOUT;

        while !self.is_ready().await.unwrap_or(false) {
            self.process.check_running().with_context(|| format!("{} is not running", self.system))?;
            ensure!(tokio::time::Instant::now() < deadline, "{} is not ready", self.system);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    async fn is_ready(&self) -> std::io::Result<bool> {
        let Some(status) = self.status else { return TcpStream::connect(self.address).await.map(|_| true) };

        let mut stream = TcpStream::connect(status).await?;
        stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await?;

        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        Ok(response.starts_with(b"HTTP/1.1 200"))
    }
}

/// What both proxies have in common.
pub(super) struct Setup<'a> {
    options: &'a ProxyOptions,
    directory: &'a Path,
    pods: [SocketAddr; 2],
    /// h2load verifies no certificate, so any will do.
    credentials: Credentials,
}

impl<'a> Setup<'a> {
    pub(super) fn new(options: &'a ProxyOptions, directory: &'a Path, pods: [SocketAddr; 2]) -> anyhow::Result<Self> {
        let credentials = CertificateAuthority::generate("bench")?.issue_client(TLS_HOST, &[])?;

        Ok(Self { options, directory, pods, credentials })
    }

    pub(super) fn start_raftsman(&self) -> anyhow::Result<Proxy> {
        let documents: Vec<String> = self.objects().iter().map(Value::to_string).collect();
        let file = self.directory.join("objects.yaml");
        std::fs::write(&file, documents.join("\n---\n"))?;

        let [plain, tls, status] = [free_address()?, free_address()?, free_address()?];
        let arguments = [
            "gateway".to_owned(),
            format!("--objects={}", file.display()),
            format!("--http=80:{}", plain.port()),
            format!("--https=443:{}", tls.port()),
            format!("--status-port={}", status.port()),
            format!("--access-log={}", if self.options.log { "combined" } else { "off" }),
            "--workers=1".to_owned(),
        ];
        let process = Process::spawn(&std::env::current_exe()?, &arguments, &self.directory.join("raftsman.log"))?;

        let address = match self.options.protocol {
            Protocol::Http1 => plain,
            Protocol::Http2 => tls,
        };
        Ok(Proxy { system: "raftsman", process, address, status: Some(status) })
    }

    fn objects(&self) -> Vec<Value> {
        let metadata = json!({ "name": "web", "namespace": "default" });
        let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
        let http = json!({ "paths": [{ "path": "/", "pathType": "Prefix", "backend": backend }] });
        let ingress = json!({
            "ingressClassName": "bench",
            "tls": [{ "hosts": [TLS_HOST], "secretName": "web" }],
            "rules": [{ "http": http }, { "host": TLS_HOST, "http": http }],
        });
        let key_pair = json!({
            "tls.crt": STANDARD.encode(&self.credentials.certificate),
            "tls.key": STANDARD.encode(&self.credentials.key),
        });

        let mut objects = vec![
            json!({
                "kind": "IngressClass",
                "metadata": { "name": "bench" },
                "spec": { "controller": "raftsman.io/ingress" },
            }),
            json!({ "kind": "Service", "metadata": metadata, "spec": { "ports": [{ "port": 80 }] } }),
            json!({ "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/tls", "data": key_pair }),
            json!({ "kind": "Ingress", "metadata": metadata, "spec": ingress }),
        ];
        for (number, pod) in self.pods.iter().enumerate() {
            objects.push(json!({
                "kind": "EndpointSlice",
                "metadata": {
                    "name": format!("web-{number}"),
                    "namespace": "default",
                    "labels": { "kubernetes.io/service-name": "web" },
                },
                "addressType": "IPv4",
                "ports": [{ "port": pod.port() }],
                "endpoints": [{ "addresses": [pod.ip()] }],
            }));
        }
        objects
    }

    pub(super) fn start_nginx(&self, binary: &Path) -> anyhow::Result<Proxy> {
        std::fs::write(self.directory.join("tls.crt"), &self.credentials.certificate)?;
        std::fs::write(self.directory.join("tls.key"), &self.credentials.key)?;

        let address = free_address()?;
        let file = self.directory.join("nginx.conf");
        std::fs::write(&file, self.nginx_configuration(address))?;

        let prefix = self.directory.display().to_string();
        let arguments = ["-p".to_owned(), prefix, "-c".to_owned(), file.display().to_string()];
        let process = Process::spawn(binary, &arguments, &self.directory.join("nginx.log"))?;

        Ok(Proxy { system: "nginx", process, address, status: None })
    }

    fn nginx_configuration(&self, address: SocketAddr) -> String {
        let dir = self.directory.display();
        let [first, second] = self.pods;

        let log = if self.options.log { format!("{dir}/nginx-access.log") } else { "off".to_owned() };
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = kinds.map(|kind| format!("{kind}_temp_path {dir}/nginx-{kind};")).join(" ");
        let protocol = match self.options.protocol {
            Protocol::Http1 => "",
            Protocol::Http2 => "ssl http2",
        };

        format!(
            r#"daemon off; master_process off; worker_processes 1; pid {dir}/nginx.pid; error_log {dir}/nginx-error.log;
events {{ worker_connections 8192; }}
http {{
  {temporary}
  access_log {log}; keepalive_requests 1000000000;
  upstream web {{ server {first}; server {second}; keepalive 1024; keepalive_requests 1000000000; }}
  server {{
    listen {address} {protocol} backlog=4096;
    ssl_protocols TLSv1.3; ssl_certificate {dir}/tls.crt; ssl_certificate_key {dir}/tls.key;
    location / {{
      proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;
      proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;
      proxy_set_header X-Forwarded-Host $host;
    }}
  }}
}}
"#
        )
    }
}

fn free_address() -> anyhow::Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}
