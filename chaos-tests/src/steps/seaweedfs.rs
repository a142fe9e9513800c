//! Runs SeaweedFS, a real S3-compatible store, with TLS and credentials.

use crate::cluster::{Cluster, CommandOutput};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_s3_mock::{ACCESS_KEY, BUCKET, SECRET_KEY};
use serde_json::json;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Names the `weed` binary.
const WEED_ENV: &str = "RAFTSMAN_WEED";

/// The server runs in this host's network namespace. Only its S3 API listens beyond that namespace's loopback.
const HOST: &str = "n1";
const S3_PORT: u16 = 8333;

/// Killed when dropped.
pub struct SeaweedFs {
    server: Child,
    weed: OsString,
    dir: tempfile::TempDir,
    address: String,
}

impl SeaweedFs {
    /// Starts a server with the same bucket and credentials as the mock.
    pub fn start(c: &Cluster) -> Result<Self> {
        let weed = std::env::var_os(WEED_ENV).with_context(|| format!("set {WEED_ENV} to the path of `weed`"))?;
        let dir = tempfile::tempdir()?;
        let address = c.address(HOST)?;
        write_certificate(dir.path(), &address)?;

        let credentials = [json!({ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY })];
        let identity = json!({ "name": "raftsman", "credentials": credentials, "actions": ["Read", "Write", "List"] });
        std::fs::write(dir.path().join("s3.json"), json!({ "identities": [identity] }).to_string())?;

        let this = Self { server: spawn(c, &weed, dir.path(), &address)?, weed, dir, address };
        this.wait_until_listening(c)?;

        let script = this.dir.path().join("script");
        std::fs::write(&script, format!("s3.bucket.create -name {BUCKET}\n"))?;
        let shell = command(c, &this.weed, this.dir.path())
            .args(["shell", "-master=127.0.0.1:9333"])
            .stdin(File::open(script)?)
            .output()?;
        let output = CommandOutput::from_output(shell).ok()?;
        ensure!(output.contains("created bucket"), "weed shell: {output}");

        Ok(this)
    }

    pub fn kill(&mut self) {
        // It may have exited already.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }

    /// Makes every request hang, until the server is killed.
    pub fn pause(&self) -> Result<()> {
        Ok(kill(Pid::from_raw(self.server.id().try_into()?), Signal::SIGSTOP)?)
    }

    /// Gives a killed server the address of its host in a cluster that was created anew.
    pub fn move_to(&mut self, c: &Cluster) -> Result<()> {
        self.address = c.address(HOST)?;
        write_certificate(self.dir.path(), &self.address)
    }

    /// Starts a killed server on its data.
    pub fn resume(&mut self, c: &Cluster) -> Result<()> {
        self.server = spawn(c, &self.weed, self.dir.path(), &self.address)?;
        self.wait_until_listening(c)
    }

    fn wait_until_listening(&self, c: &Cluster) -> Result<()> {
        let listens = || Ok(TcpStream::connect((self.address.as_str(), S3_PORT)).is_ok());
        let log = || std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        c.wait("SeaweedFS listens", Duration::from_secs(120), listens).with_context(log).map(drop)
    }

    pub fn endpoint(&self) -> String {
        format!("https://{}:{S3_PORT}", self.address)
    }

    pub fn ca_file(&self) -> PathBuf {
        self.dir.path().join("tls.crt")
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        self.kill();
    }
}

fn write_certificate(dir: &Path, address: &str) -> Result<()> {
    let issued = rcgen::generate_simple_self_signed([address.to_owned()])?;
    std::fs::write(dir.join("tls.crt"), issued.cert.pem())?;
    Ok(std::fs::write(dir.join("tls.key"), issued.signing_key.serialize_pem())?)
}

fn spawn(c: &Cluster, weed: &OsStr, dir: &Path, address: &str) -> Result<Child> {
    let log = File::create(dir.join("log"))?;
    let server = command(c, weed, dir)
        .args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"])
        .args(["-master.volumeSizeLimitMB=64", "-volume.max=32", "-filer.localSocket=filer.sock"])
        .args(["-s3", "-s3.config=s3.json", "-s3.iam=false", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"])
        .args(["-s3.cert.file=tls.crt", "-s3.key.file=tls.key"])
        .args([format!("-s3.ip.bind={address}"), format!("-s3.port={S3_PORT}")])
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    Ok(server)
}

/// Runs `weed` in `dir`, which it also sees as /tmp, because it leaves sockets with fixed names there.
fn command(c: &Cluster, weed: &OsStr, dir: &Path) -> Command {
    // The binary is opened first, since it may be below /tmp.
    let script = r#"exec 9<"$0" && mount --bind "$1" /tmp && cd /tmp && shift && exec /proc/self/fd/9 "$@""#;
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &format!("{}-{HOST}", c.name), "unshare", "--mount", "sh", "-c", script]);
    command.arg(weed).arg(dir).stdin(Stdio::null());
    command
}
