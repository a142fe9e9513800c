//! Exposes the host's raftsman binary as an image, so that workloads running it need no registry or archive.
//!
//! The single layer consists of hard links to the binary, its shared libraries and the host's CA bundle, so it uses no
//! extra space. It has no blob; if damaged, it is rebuilt.

use crate::images::fingerprint::Fingerprint;
use crate::images::layout::RefRecord;
use crate::images::model::{Config, Descriptor, Manifest};
use crate::images::{ImageStore, io_error};
use crate::interface::RuntimeError;
use serde_json::json;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The image's name, the same on every host and in every version.
pub const SELF_IMAGE: &str = "raftsman.local/raftsman:node";
/// Path of the binary in the image.
const BINARY_PATH: &str = "usr/local/bin/raftsman";
const LIBRARY_DIR: &str = "usr/local/lib/raftsman";
/// Lets the gateway verify public servers.
const CA_BUNDLE_PATH: &str = "etc/ssl/certs/ca-certificates.crt";
/// Where Debian, Red Hat and SUSE keep the bundle.
const HOST_CA_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];
/// The conventional non-root user.
const USER: &str = "65532:65532";

/// A file of the host that the image contains.
#[derive(Debug)]
struct ImageFile {
    /// Relative to the image's root.
    image_path: PathBuf,
    /// Without symbolic links.
    host_path: PathBuf,
}

impl ImageFile {
    fn new(image_path: impl Into<PathBuf>, host_path: impl AsRef<Path>) -> io::Result<Self> {
        Ok(Self { image_path: image_path.into(), host_path: fs::canonicalize(host_path)? })
    }
}

pub(super) fn is_self_image(text: &str) -> bool {
    text == SELF_IMAGE
}

impl ImageStore {
    /// Registers the executable `binary` as [`SELF_IMAGE`]. Idempotent.
    ///
    /// # Errors
    /// The binary cannot be read or linked.
    pub fn register_self_image(&self, binary: &Path) -> Result<(), RuntimeError> {
        let context = format!("image {SELF_IMAGE} of {}", binary.display());
        let files = files(binary).map_err(io_error(&context))?;

        let mut size = 0;
        let mut identity = String::new();
        for ImageFile { image_path, host_path } in &files {
            let metadata = fs::metadata(host_path).map_err(io_error(&context))?;
            size += metadata.len();
            identity +=
                &format!("{} {} {} {}\n", image_path.display(), metadata.ino(), metadata.len(), metadata.mtime());
        }

        // Hash the metadata to avoid reading the content. This is safe because the layer never leaves this host.
        let layer = format!("sha256:{}", crate::hex::sha256(identity.as_bytes()));
        let config = json!({
            "os": "linux",
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "config": {
                "User": USER,
                "Env": ["PATH=/usr/local/bin", format!("LD_LIBRARY_PATH=/{LIBRARY_DIR}")],
                "Entrypoint": [format!("/{BINARY_PATH}")],
            },
            "rootfs": { "type": "layers", "diff_ids": [layer] },
        });

        let _store = self.layout().lock_shared()?;
        let image = self.layout().put_blob(config.to_string().as_bytes())?;
        let manifest = Manifest {
            schema_version: 2,
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            config: Descriptor { digest: image.clone(), ..Descriptor::default() },
            layers: vec![Descriptor { digest: layer, size, ..Descriptor::default() }],
        };
        let manifest = serde_json::to_vec(&manifest).map_err(io::Error::other).map_err(io_error(&context))?;
        let manifest = self.layout().put_blob(&manifest)?;

        let parsed: Config = self.layout().config(&image)?;
        for chain in parsed.chain_ids()? {
            let _layer = self.layout().lock_layer(&chain)?;
            self.link_layer(&chain, &files).map_err(io_error(&context))?;
        }

        // The name is already normalized. Parsing it would compile a large regular expression while the agent starts.
        let reference = SELF_IMAGE.to_owned();
        self.layout().put_reference(&RefRecord { reference, manifest, image, target: None, pulled: false })
    }

    fn link_layer(&self, chain: &str, files: &[ImageFile]) -> io::Result<()> {
        let layer_dir = self.layout().layer(chain);
        let is_intact = |fingerprint| Fingerprint::compute(&layer_dir).is_ok_and(|actual| actual == fingerprint);
        if self.layout().layer_fingerprint(chain).is_some_and(is_intact) {
            return Ok(());
        }

        let staging = tempfile::Builder::new().prefix("own-").tempdir_in(self.layout().directory("tmp"))?;
        for ImageFile { image_path, host_path } in files {
            let file = staging.path().join(image_path);
            fs::create_dir_all(file.parent().unwrap_or(staging.path()))?;
            if fs::hard_link(host_path, &file).is_err() {
                // The file is on another file system.
                fs::copy(host_path, &file)?;
            }
        }
        make_directories_readable(staging.path())?;

        if layer_dir.exists() {
            fs::remove_dir_all(&layer_dir)?;
        }
        let fingerprint = Fingerprint::compute(staging.path())?;
        fs::rename(staging.keep(), &layer_dir)?;
        self.layout().put_layer_fingerprint(chain, &fingerprint).map_err(io::Error::other)
    }
}

/// Sets mode 0755 on all directories, regardless of the umask.
fn make_directories_readable(directory: &Path) -> io::Result<()> {
    fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            make_directories_readable(&entry.path())?;
        }
    }
    Ok(())
}

/// The binary, its shared libraries and the host's CA bundle.
fn files(binary: &Path) -> io::Result<Vec<ImageFile>> {
    // As in ldd: the dynamic loader lists the dependencies instead of running the binary.
    let output = Command::new(binary).env("LD_TRACE_LOADED_OBJECTS", "1").arg("--version").output()?;

    let mut files = vec![ImageFile::new(BINARY_PATH, binary)?];
    files.extend(parse_libraries(&String::from_utf8_lossy(&output.stdout))?);

    let bundle = HOST_CA_BUNDLES.iter().find_map(|path| ImageFile::new(CA_BUNDLE_PATH, path).ok());
    files.extend(bundle);

    Ok(files)
}

/// Parses the loader's output: `NAME => PATH (ADDRESS)` for libraries, `PATH (ADDRESS)` for the loader itself.
fn parse_libraries(output: &str) -> io::Result<Vec<ImageFile>> {
    let mut libraries = Vec::new();
    for line in output.lines() {
        let line = line.split(" (0x").next().unwrap_or(line).trim();
        match line.split_once(" => ") {
            Some((name, "not found")) => {
                return Err(io::Error::new(io::ErrorKind::NotFound, format!("shared library {name} not found")));
            }
            Some((name, path)) if path.starts_with('/') => {
                let name = Path::new(name).file_name().unwrap_or(OsStr::new(name)).to_owned();
                libraries.push(ImageFile::new(Path::new(LIBRARY_DIR).join(name), path)?);
            }
            None if line.starts_with('/') => {
                // The binary refers to the loader by this exact path.
                libraries.push(ImageFile::new(line.trim_start_matches('/'), line)?);
            }
            _ => {}
        }
    }

    Ok(libraries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::ImageStoreConfig;
    use crate::interface::Images;

    #[tokio::test]
    async fn self_image_resolves_without_pull() {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore::open(ImageStoreConfig::at(dir.path().join("store"))).unwrap();
        let binary = dir.path().join("program");
        fs::copy("/bin/true", &binary).unwrap();

        store.register_self_image(&binary).unwrap();
        let image = store.resolve(SELF_IMAGE, &[]).await.unwrap().unwrap();
        assert_eq!(store.pull(SELF_IMAGE, &[]).await.unwrap(), image);
        assert_eq!(
            (image.config.entrypoint[0].as_str(), image.config.user.as_str()),
            ("/usr/local/bin/raftsman", USER)
        );

        let [layer] = &store.layers(&image.id).unwrap()[..] else { unreachable!("one layer") };
        assert_eq!(fs::metadata(layer.join(BINARY_PATH)).unwrap().ino(), fs::metadata(&binary).unwrap().ino());

        let mut chroot = Command::new("chroot");
        chroot.arg(layer).arg(format!("/{BINARY_PATH}")).env("LD_LIBRARY_PATH", format!("/{LIBRARY_DIR}"));
        assert!(chroot.status().unwrap().success(), "the image contains all required libraries");

        let bundle = HOST_CA_BUNDLES.iter().find_map(|path| fs::read(path).ok());
        assert_eq!(fs::read(layer.join(CA_BUNDLE_PATH)).ok(), bundle);

        // A damaged layer is rebuilt, and the image survives pruning.
        fs::remove_file(layer.join(BINARY_PATH)).unwrap();
        store.register_self_image(&binary).unwrap();
        assert!(layer.join(BINARY_PATH).exists());

        store.prune().await.unwrap();
        assert!(store.resolve(SELF_IMAGE, &[]).await.unwrap().is_some());

        // A new binary gives a new image ID under the same name.
        fs::remove_file(&binary).unwrap();
        fs::copy("/bin/false", &binary).unwrap();
        store.register_self_image(&binary).unwrap();
        assert_ne!(store.resolve(SELF_IMAGE, &[]).await.unwrap().unwrap().id, image.id);
    }

    #[test]
    fn reports_missing_library() {
        let error = parse_libraries("\tlinux-vdso.so.1 (0x1)\n\tlibx.so.1 => not found\n").unwrap_err();
        assert!(error.to_string().contains("libx.so.1"));
        assert!(parse_libraries("\tstatically linked\n").unwrap().is_empty());
    }
}
