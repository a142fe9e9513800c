//! A test image registry: Debian's docker-registry, which the nodes reach on the bridge address over plain HTTP.

use crate::cluster::Cluster;
use crate::environment::busybox_archive;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const MANIFEST_MEDIA_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// The bcrypt hash of the password `secret`.
const PASSWORD_HASH: &str = "$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a";

/// A running registry. Stops when dropped.
pub struct Registry {
    child: Child,
    name: String,
    dir: tempfile::TempDir,
}

impl Registry {
    /// Starts an empty registry on a free port.
    pub fn start(c: &Cluster) -> Result<Self> {
        let config: Value = serde_yaml::from_str(&std::fs::read_to_string(c.dir().join("n1/config.yaml"))?)?;
        let gateway = config["insecureRegistries"][0].as_str().context("the cluster has no insecure registry")?;
        // The port stays free, because nothing else binds ports on the bridge address.
        let port = TcpListener::bind((gateway, 0)).context("a port on the bridge")?.local_addr()?.port();
        let name = format!("{gateway}:{port}");
        let dir = tempfile::tempdir()?;
        let registry = Self { child: serve(&name, dir.path(), None)?, name, dir };
        registry.wait_for_status(c, "200")?;
        Ok(registry)
    }

    /// Restarts the registry so that it admits only the user `me` with the password `secret`.
    pub fn require_auth(&mut self, c: &Cluster) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        let users = self.dir.path().join("users");
        std::fs::write(&users, format!("me:{PASSWORD_HASH}\n"))?;
        self.child = serve(&self.name, self.dir.path(), Some(&users))?;
        self.wait_for_status(c, "401")
    }

    fn wait_for_status(&self, c: &Cluster, status: &str) -> Result<()> {
        let url = self.url("/v2/");
        c.wait("the registry responds", Duration::from_secs(30), || {
            let code = run(Command::new("curl").args(["-sS", "-o", "/dev/null", "-w", "%{http_code}", &url]))?;
            ensure!(code == status, "{url}: {code}, not {status}");
            Ok(true)
        })
        .map(drop)
    }

    /// The `host:port` prefix of image names.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.name)
    }

    /// Pushes an image made of busybox and a layer that no node has cached.
    pub fn push(&self, image: &str, tag: &str) -> Result<()> {
        let unpacked = self.dir.path().join("busybox");
        std::fs::create_dir_all(&unpacked)?;
        run(Command::new("tar").arg("-xf").arg(busybox_archive()?).arg("-C").arg(&unpacked))?;

        let blob = |digest: &Value| -> Result<PathBuf> {
            let digest = digest.as_str().and_then(|digest| digest.split_once(':')).context("a digest")?;
            Ok(unpacked.join("blobs").join(digest.0).join(digest.1))
        };
        let read = |path: &Path| -> Result<Value> { Ok(serde_json::from_slice(&std::fs::read(path)?)?) };
        let index = read(&unpacked.join("index.json"))?;
        let mut manifest = read(&blob(&index["manifests"][0]["digest"])?)?;
        let mut config = read(&blob(&manifest["config"]["digest"])?)?;

        // Random content, so that the layer cannot be cached from an earlier run.
        let content = std::fs::read_to_string("/proc/sys/kernel/random/uuid")?;
        std::fs::create_dir_all(self.dir.path().join("layer/etc"))?;
        std::fs::write(self.dir.path().join("layer/etc/pulled"), content)?;
        let layer = self.dir.path().join("layer.tar");
        run(Command::new("tar").arg("-cf").arg(&layer).arg("-C").arg(self.dir.path().join("layer")).arg("etc/pulled"))?;

        let bottom = blob(&manifest["layers"][0]["digest"])?;
        let top = self.put_blob(image, &layer)?;
        self.put_blob(image, &bottom)?;

        let diffs = config["rootfs"]["diff_ids"].as_array_mut().context("no layers in busybox's configuration")?;
        diffs.push(top.clone().into());
        config["history"] = json!([]);
        let file = self.dir.path().join("config.json");
        std::fs::write(&file, config.to_string())?;

        let size = |path: &Path| -> Result<u64> { Ok(std::fs::metadata(path)?.len()) };
        manifest["mediaType"] = MANIFEST_MEDIA_TYPE.into();
        manifest["config"]["digest"] = self.put_blob(image, &file)?.into();
        manifest["config"]["size"] = size(&file)?.into();
        let layers = manifest["layers"].as_array_mut().context("no layers in busybox's manifest")?;
        let media_type = "application/vnd.oci.image.layer.v1.tar";
        layers.push(json!({"mediaType": media_type, "digest": top, "size": size(&layer)?}));

        let file = self.dir.path().join("manifest.json");
        std::fs::write(&file, manifest.to_string())?;
        self.put(&self.url(&format!("/v2/{image}/manifests/{tag}")), &file, MANIFEST_MEDIA_TYPE)
    }

    /// Uploads a file in one request and returns its digest.
    fn put_blob(&self, image: &str, file: &Path) -> Result<String> {
        let sum = run(Command::new("sha256sum").arg(file))?;
        let digest = format!("sha256:{}", sum.split_whitespace().next().context("sha256sum printed nothing")?);

        let upload_url = self.url(&format!("/v2/{image}/blobs/uploads/"));
        let headers = run(Command::new("curl").args(["-sS", "--fail", "-i", "-X", "POST", &upload_url]))?;
        let location = headers.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("location").then(|| value.trim().to_owned())
        });
        let location = location.context("the registry returned no upload location")?;

        let separator = if location.contains('?') { '&' } else { '?' };
        self.put(&format!("{location}{separator}digest={digest}"), file, "application/octet-stream")?;
        Ok(digest)
    }

    fn put(&self, url: &str, file: &Path, media_type: &str) -> Result<()> {
        let data = format!("@{}", file.display());
        let media_type = format!("Content-Type: {media_type}");
        run(Command::new("curl").args(["-sS", "--fail", "-X", "PUT", "-H", &media_type, "--data-binary", &data, url]))
            .map(drop)
    }
}

fn serve(name: &str, dir: &Path, users: Option<&Path>) -> Result<Child> {
    let mut settings = json!({
        "version": "0.1", "log": {"level": "error"},
        "storage": {"filesystem": {"rootdirectory": dir.join("storage")}},
        "http": {"addr": name},
    });
    if let Some(users) = users {
        settings["auth"] = json!({"htpasswd": {"realm": "test", "path": users}});
    }

    let path = dir.join("config.yml");
    std::fs::write(&path, serde_yaml::to_string(&settings)?)?;

    let mut command = Command::new("docker-registry");
    command.arg("serve").arg(&path).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().context("docker-registry (apt-get install docker-registry)")
}

impl Drop for Registry {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("{command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
