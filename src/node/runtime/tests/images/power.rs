//! Image durability across a power cut right after loading.

use super::{content, layer, store};
use crate::kit::{archive, image};
use raftsman_runtime::interface::Images as _;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// A disk image file, loop-mounted next to itself.
struct LoopMount(PathBuf);

impl LoopMount {
    fn new(disk: &Path) -> Self {
        let mount_point = disk.with_extension("mounted");
        std::fs::create_dir(&mount_point).unwrap();
        run(Command::new("mount").args(["-o", "loop"]).arg(disk).arg(&mount_point));
        Self(mount_point)
    }
}

impl Drop for LoopMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unpacked_layer_survives_power_cut() {
    let directory = tempfile::tempdir().unwrap();
    let [tar, disk, after] = ["a.tar", "disk", "after"].map(|name| directory.path().join(name));
    archive(&image(&[layer("whole")]), "a:1", &tar);
    File::create(&disk).unwrap().set_len(32 << 20).unwrap();
    run(Command::new("mkfs.ext4").arg("-q").arg(&disk));
    let mounted = LoopMount::new(&disk);
    store(&mounted.0.join("images")).load(&tar).await.unwrap();
    // Commits the journal: all directory entries reach the disk, but unsynced file content does not.
    File::create(mounted.0.join("other")).unwrap().sync_all().unwrap();
    std::fs::copy(&disk, &after).unwrap();
    assert_eq!(content(&LoopMount::new(&after).0.join("images")), "whole");
}
