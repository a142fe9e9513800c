//! Runs real receivers of logs, rsyslog and OpenSearch, in a host's network namespace.

use crate::cluster::Cluster;
use crate::environment::cache_dir;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Names a conda environment with the package `opensearch`.
const OPENSEARCH_ENV: &str = "RAFTSMAN_OPENSEARCH";

/// OpenSearch refuses to run as root.
const NOBODY: u32 = 65_534;

pub const SYSLOG_PORT: u16 = 10_514;

/// Killed when dropped.
pub struct Server(Child);

impl Server {
    pub fn start(c: &Cluster, host: &str, arguments: &[&OsStr], dir: &Path) -> Result<Self> {
        let log = File::create(dir.join("log"))?;
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &format!("{}-{host}", c.name)]).args(arguments).current_dir(dir);
        Ok(Self(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Listens on the loopback interface of a host.
pub struct Rsyslog {
    _server: Server,
    dir: tempfile::TempDir,
}

impl Rsyslog {
    pub fn start(c: &Cluster, host: &str) -> Result<Self> {
        let tools = cache_dir("RAFTSMAN_RSYSLOG", "rsyslog");
        let binary = tools.join("rsyslogd");
        ensure!(binary.is_file(), "{} is missing: run scripts/rsyslog.sh", binary.display());

        let dir = tempfile::tempdir()?;
        let config = format!(
            r#"module(load="imtcp")
module(load="mmpstrucdata")
template(name="fields" type="string"
  string="%hostname% %$!rfc5424-sd!raftsman@32473!namespace% %procid% %syslogseverity-text% %msg%\n")
ruleset(name="received") {{
  action(type="mmpstrucdata")
  action(type="omfile" file="{}/messages" template="fields")
}}
input(type="imtcp" address="127.0.0.1" port="{SYSLOG_PORT}" ruleset="received")
"#,
            dir.path().display()
        );
        let file = dir.path().join("rsyslog.conf");
        std::fs::write(&file, config)?;

        let arguments =
            [binary.as_os_str(), OsStr::new("-n"), OsStr::new("-iNONE"), OsStr::new("-f"), file.as_os_str()];
        Ok(Self { _server: Server::start(c, host, &arguments, dir.path())?, dir })
    }

    /// Each message as `HOST NAMESPACE POD SEVERITY TEXT`. A newline in the text is `#012`.
    pub fn messages(&self) -> Result<Vec<String>> {
        let log = || format!("rsyslog: {}", std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default());
        let text = std::fs::read_to_string(self.dir.path().join("messages")).with_context(log)?;
        Ok(text.lines().map(str::to_owned).collect())
    }
}

/// A single node without plugins. Only its HTTP API listens beyond the namespace's loopback interface.
pub struct OpenSearch {
    _server: Server,
    dir: tempfile::TempDir,
    url: String,
}

impl OpenSearch {
    pub fn url(c: &Cluster, host: &str) -> Result<String> {
        Ok(format!("http://{}:9200", c.address(host)?))
    }

    pub fn start(c: &Cluster, host: &str) -> Result<Self> {
        let prefix = std::env::var_os(OPENSEARCH_ENV)
            .with_context(|| format!("set {OPENSEARCH_ENV} to a conda environment with the package opensearch"))?;

        let dir = tempfile::tempdir()?;
        // A copy of the installation, because OpenSearch writes into it.
        let script = format!(
            r#"set -e
cp -rL "$0/libexec/opensearch" home
mkdir -p home/plugins tmp
printf '%s\n' 'discovery.type: single-node' 'transport.host: 127.0.0.1' "http.host: $1" \
  'cluster.routing.allocation.disk.threshold_enabled: false' >home/config/opensearch.yml
chown -R {NOBODY}:{NOBODY} .
export OPENSEARCH_JAVA_HOME="$0/lib/jvm" OPENSEARCH_JAVA_OPTS='-Xms512m -Xmx512m' OPENSEARCH_TMPDIR="$PWD/tmp"
exec setpriv --reuid {NOBODY} --regid {NOBODY} --clear-groups home/bin/opensearch"#
        );

        let prefix = std::path::absolute(prefix)?;
        let address = c.address(host)?;
        let arguments =
            [OsStr::new("sh"), OsStr::new("-c"), OsStr::new(&script), prefix.as_os_str(), OsStr::new(&address)];
        let this = Self { _server: Server::start(c, host, &arguments, dir.path())?, dir, url: Self::url(c, host)? };

        c.wait("OpenSearch responds", Duration::from_secs(300), || c.http(&this.url).map(|_| true))
            .with_context(|| std::fs::read_to_string(this.dir.path().join("log")).unwrap_or_default())?;
        Ok(this)
    }

    /// The messages of a pod, in the order of their offsets.
    pub fn messages(&self, c: &Cluster, pod: &str) -> Result<Vec<String>> {
        c.http(&format!("{}/_refresh", self.url))?;
        let search = format!("{}/raftsman-logs-*/_search?q=pod:{pod}&sort=offset&size=10000", self.url);
        let response: Value = serde_json::from_str(&c.http(&search)?)?;
        let hits = response["hits"]["hits"].as_array().context("no hits")?;
        Ok(hits.iter().map(|hit| hit["_source"]["message"].as_str().unwrap_or_default().to_owned()).collect())
    }
}
