//! Builds the sample's images on a machine without a source tree, with an embedded copy of scripts/images.sh.

use anyhow::{Context, ensure};
use futures::future::join_all;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// The images, by their names in scripts/images.sh.
const IMAGES: [&str; 2] = ["mariadb", "tomcat-sample"];

/// The tools of the script that a machine is likely to lack.
const TOOLS: [&str; 2] = ["apt-get", "python3"];

/// Behind a firewall that drops packets, apt itself gives up only after several minutes.
const INDEX_TIMEOUT: Duration = Duration::from_secs(60);

macro_rules! embed {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../../../scripts/", $path))),)*]
    };
}

/// The path below `scripts` and the content of each file that the build reads.
const SOURCES: &[(&str, &str)] = embed![
    "images.sh",
    "packages.sh",
    "images/pack.py",
    "images/mariadb/config.json",
    "images/mariadb/files/usr/local/bin/entrypoint",
    "images/tomcat-sample/config.json",
    "images/tomcat-sample/files/srv/tomcat/conf/logging.properties",
    "images/tomcat-sample/files/srv/tomcat/conf/server.xml",
    "images/tomcat-sample/files/srv/tomcat/webapps/ROOT/WEB-INF/web.xml",
    "images/tomcat-sample/files/srv/tomcat/webapps/ROOT/healthz.txt",
    "images/tomcat-sample/files/srv/tomcat/webapps/ROOT/index.jsp",
];

/// Fails if this machine cannot build the images.
pub fn check_tools() -> anyhow::Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for tool in TOOLS {
        let is_installed = std::env::split_paths(&path).any(|dir| dir.join(tool).is_file());
        ensure!(is_installed, "building them requires {tool}, which is not installed");
    }
    Ok(())
}

/// Builds the archives that `cache` lacks, and returns the paths of all of them.
///
/// A failed build leaves its working directory, which holds its logs, until the next build.
pub async fn build(cache: &Path) -> anyhow::Result<Vec<PathBuf>> {
    fs::create_dir_all(cache).with_context(|| format!("create {}", cache.display()))?;
    let lock_file = cache.join(".sample.lock");
    let _lock = raftsman_sys::lock_exclusive(&lock_file).with_context(|| format!("lock {}", lock_file.display()))?;

    let work = cache.join(".sample");
    write_sources(&work).with_context(|| format!("write {}", work.display()))?;

    // The concurrent builds cannot both do this.
    update_package_index().await?;

    let results = join_all(IMAGES.map(|image| build_image(image, &work, cache))).await;
    let archives = results.into_iter().collect::<anyhow::Result<Vec<PathBuf>>>()?;

    fs::remove_dir_all(&work).with_context(|| format!("remove {}", work.display()))?;
    Ok(archives)
}

/// Ignores apt's exit status: one broken source does not matter, and the present index may still do.
async fn update_package_index() -> anyhow::Result<()> {
    let mut apt = Command::new("apt-get");
    apt.arg("update").stdin(Stdio::null()).kill_on_drop(true);

    let result = tokio::time::timeout(INDEX_TIMEOUT, apt.output()).await;
    ensure!(
        result.is_ok(),
        "`apt-get update` took more than {} s: is a package mirror reachable? If it is only slow, run that command first",
        INDEX_TIMEOUT.as_secs()
    );
    Ok(())
}

async fn build_image(image: &str, work: &Path, cache: &Path) -> anyhow::Result<PathBuf> {
    let file_name = format!("{image}.tar");
    let archive = cache.join(&file_name);
    if archive.exists() {
        return Ok(archive);
    }

    // Each build has its own output directory, because the script does not lock its downloads.
    let output_dir = work.join(image);
    let mut script = Command::new("bash");
    script.args(["-c", r#"umask 022 && exec bash "$0" "$@""#]).arg(work.join("images.sh")).arg(&output_dir).arg(image);

    let output = script.stdin(Stdio::null()).output().await.context("run bash")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "failed to build {image}: {}", errors.lines().next_back().unwrap_or("no output"));

    fs::rename(output_dir.join(file_name), &archive).with_context(|| format!("create {}", archive.display()))?;
    Ok(archive)
}

/// Replaces `dir` by the sources. Their modes end up in the images, so they must not depend on the umask.
fn write_sources(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir(dir)?;

    for (path, content) in SOURCES {
        let file = dir.join(path);
        for parent in file.ancestors().skip(1).take_while(|parent| *parent != dir) {
            fs::create_dir_all(parent)?;
            fs::set_permissions(parent, Permissions::from_mode(0o755))?;
        }

        let mode = if content.starts_with("#!") { 0o755 } else { 0o644 };
        fs::write(&file, content)?;
        fs::set_permissions(&file, Permissions::from_mode(mode))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_copied(original: &Path, copy: &Path) {
        let is_executable = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o100 != 0;
        assert!(copy.exists(), "{} is missing from SOURCES", original.display());
        assert_eq!(is_executable(copy), is_executable(original), "{}", original.display());

        if original.is_dir() {
            for entry in fs::read_dir(original).unwrap() {
                let name = entry.unwrap().file_name();
                assert_copied(&original.join(&name), &copy.join(&name));
            }
        }
    }

    #[test]
    fn embeds_every_file_of_the_images() {
        let scratch = tempfile::tempdir().unwrap();
        let work = scratch.path().join("work");
        write_sources(&work).unwrap();

        let originals = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../scripts/images");
        for image in IMAGES {
            assert_copied(&originals.join(image), &work.join("images").join(image));
        }
    }
}
