//! A file server that stops answering while a pod uses it. FUSE stands in for NFS: the kernel waits for either in the same way.

use crate::cluster::{Cluster, Said};
use crate::figures::Figures;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
/// Whoever looks for this file is the last to be answered.
const LAST: &str = "last";

/// Requests of fuse(4), and the length of their header.
const LOOKUP: u32 = 1;
const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const INIT: u32 = 26;
const HEADER: usize = 40;
const ENOENT: i32 = 2;
const ENOSYS: i32 = 38;

/// An empty directory. Who waits for its server gets an error when this is dropped.
struct Served {
    path: PathBuf,
    _device: File,
}

impl Served {
    fn at(path: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&path)?;
        let device = File::options().read(true).write(true).open("/dev/fuse").context("/dev/fuse")?;
        let options = "fd=0,rootmode=40000,user_id=0,group_id=0,allow_other";
        let mut mount = Command::new("mount");
        mount.args(["--internal-only", "-t", "fuse", "-o", options, "files"]).arg(&path).stdin(device.try_clone()?);
        Said::of(mount.output()?).ok()?;
        let requests = device.try_clone()?;
        std::thread::spawn(move || serve(requests));
        Ok(Self { path, _device: device })
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--force", "--lazy", "--no-canonicalize"]).arg(&self.path).status();
    }
}

/// An answer's fields, each of 32 bits, filled up with zeros.
fn words(length: usize, set: &[(usize, u32)]) -> Vec<u8> {
    let word = |place| set.iter().find(|(at, _)| *at == place).map_or(0, |(_, value)| *value);
    (0..length).flat_map(|place| word(place).to_ne_bytes()).collect()
}

fn serve(mut device: File) -> Result<()> {
    let mut buffer = vec![0; 1 << 20];
    loop {
        let length = device.read(&mut buffer)?;
        let (header, argument) = buffer[..length].split_at_checked(HEADER).context("a request without header")?;
        let (error, body) = match u32::from_ne_bytes(header[4..8].try_into()?) {
            // Version 7.31, and writes of a page.
            INIT => (0, words(16, &[(0, 7), (1, 31), (5, 4096)])),
            // Mode and links. Nothing is valid for any time, so the kernel always asks.
            GETATTR => (0, words(26, &[(4, 1), (19, 0o40755), (20, 2)])),
            LOOKUP => (-ENOENT, Vec::new()),
            FORGET => continue,
            _ => (-ENOSYS, Vec::new()),
        };
        let length = u32::try_from(16 + body.len())?;
        device.write_all(&[&length.to_ne_bytes()[..], &error.to_ne_bytes(), &header[8..16], &body].concat())?;
        if argument.strip_suffix(b"\0") == Some(LAST.as_bytes()) {
            return Ok(());
        }
    }
}

fn pod(name: &str, command: &str, files: &Path) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 1
  containers: [{{name: c, image: "{BUSYBOX}", command: [sh, -c, "{command}"], volumeMounts: [{{name: d, mountPath: /data}}]}}]
  volumes: [{{name: d, hostPath: {{path: "{}", type: Directory}}}}]
"#,
        files.display()
    )
}

/// Only pods that need the server wait for it, and even those can be deleted.
pub fn dies(c: &Cluster, _: &mut Figures) -> Result<()> {
    if !std::fs::read_to_string("/proc/filesystems")?.contains("fuse") {
        println!("This kernel has no FUSE: no file server is tried.");
        return Ok(());
    }
    let served = Served::at(c.dir().join("e2e-files"))?;
    let says = |pod: &str, word: &str| {
        c.wait(&format!("{pod} says {word}"), PATIENCE, || Ok(c.k(&format!("logs {pod}"))?.trim() == word))
    };
    let hangs = format!("test -e /data/{LAST}; echo dead; stat /data; echo answered");
    c.apply(&pod("e2euser", &hangs, &served.path))?;
    says("e2euser", "dead")?;

    c.apply(&pod("e2elate", "sleep 3600", &served.path))?;
    c.apply(&pod("e2eother", "echo well; sleep 3600", Path::new("/tmp")))?;
    says("e2eother", "well")?;
    ensure!(c.k("exec e2euser -- echo here")?.trim() == "here", "no command runs beside one that waits");
    ensure!(c.k("logs e2euser")?.trim() == "dead", "the server has answered");
    ensure!(c.field("pod e2elate", ".status.phase")? == "Pending", "a pod runs without its volume");
    c.k("delete pod e2euser e2elate e2eother --timeout=120s")?;
    c.k("wait --for=condition=Ready node/n1 --timeout=0s").map(drop)
}
