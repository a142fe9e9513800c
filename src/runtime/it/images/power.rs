//! What a disk holds of an image when the power goes right after it has come.

use super::kit::{archive, image};
use super::{content, layer, store};
use raftsman_runtime::border::Images as _;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The file system in a file, mounted beside it.
struct Mounted(PathBuf);

impl Mounted {
    fn of(disk: &Path) -> Self {
        let at = disk.with_extension("mounted");
        std::fs::create_dir(&at).unwrap();
        run(Command::new("mount").args(["-o", "loop"]).arg(disk).arg(&at));
        Self(at)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_that_has_its_name_has_its_files_after_a_power_cut() {
    let directory = tempfile::tempdir().unwrap();
    let [tar, disk, after] = ["a.tar", "disk", "after"].map(|name| directory.path().join(name));
    archive(&image(&[layer("whole")]), "a:1", &tar);
    File::create(&disk).unwrap().set_len(32 << 20).unwrap();
    run(Command::new("mkfs.ext4").arg("-q").arg(&disk));
    let mounted = Mounted::of(&disk);
    store(&mounted.0.join("images")).load(&tar).await.unwrap();
    // This commits the journal: all names reach the disk, and no content that nobody has synced.
    File::create(mounted.0.join("other")).unwrap().sync_all().unwrap();
    std::fs::copy(&disk, &after).unwrap();
    assert_eq!(content(&Mounted::of(&after).0.join("images")), "whole");
}
