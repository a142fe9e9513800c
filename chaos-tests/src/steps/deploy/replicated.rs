//! `raftsman deploy` on a cluster whose replicated volume already lacks a copy.

use super::{BUSYBOX, DeployTest, M1, with_rack};
use crate::cluster::Cluster;
use crate::lab::ssh::{DEPLOY, Forwarding, SshLab, ensure_contains};
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const N2: &str = "name: n2, address: 10.0.0.2, roles: [node], ssh: { host: 192.0.2.2 }";
const N3: &str = "name: n3, address: 10.0.0.3, roles: [node], ssh: { host: 192.0.2.3 }";

const MANIFEST: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data }
spec: { storageClassName: replicated, accessModes: [ReadWriteOnce], resources: { requests: { storage: 16Mi } } }
---
apiVersion: v1
kind: Pod
metadata: { name: user }
spec:
  nodeSelector: { kubernetes.io/hostname: m1 }
  containers: [{ name: main, image: IMAGE, command: [sleep, "3600"], volumeMounts: [{ name: data, mountPath: /data }] }]
  volumes: [{ name: data, persistentVolumeClaim: { claimName: data } }]
"#;

/// Cuts a machine's copies off from the others. Its node stays ready, so `deploy` has nothing to repair.
const ISOLATE_COPIES: &str = "nft \"table ip test { chain input { type filter hook input priority 0; \
                              tcp dport 6442 drop; tcp sport 6442 drop; }; }\"";

pub fn with_replicated_volume(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let mut lab = SshLab::new(c)?;
    for (name, number) in [("m1", 1), ("n2", 2), ("n3", 3)] {
        lab.start(name, number, Forwarding::Allowed)?;
        lab.trust(number)?;
    }
    lab.shell("ip address add 10.0.0.254/24 dev bridge")?;

    lab.run_test(|lab| deploy_with_copy_down(&DeployTest { lab }))
}

fn deploy_with_copy_down(test: &DeployTest<'_>) -> Result<()> {
    test.write_file(&[M1, N2, N3], "")?;
    test.lab.shell(DEPLOY)?;
    test.start_volume()?;

    test.lab.on(3, ISOLATE_COPIES)?;
    test.wait_for_volume(&["2/3", "Degraded"])?;
    test.spare_second_copy()?;

    test.destroy_and_keep_copies()
}

impl DeployTest<'_> {
    fn start_volume(&self) -> Result<()> {
        self.lab.load_image()?;
        self.lab.write("volume.yaml", &MANIFEST.replace("IMAGE", BUSYBOX))?;
        self.lab.kubectl("apply -f volume.yaml")?;
        self.lab.kubectl("wait --for=condition=Ready pod/user --timeout=120s")?;

        self.wait_for_volume(&["3/3", "Healthy"])
    }

    fn wait_for_volume(&self, expected: &[&str]) -> Result<()> {
        let check = || ensure_contains(&self.lab.shell("raftsman volume list")?, expected);

        self.lab.wait(&format!("the volume is {expected:?}"), TIMEOUT, check)
    }

    fn spare_second_copy(&self) -> Result<()> {
        let process = || self.lab.on(2, "cat /run/systemd/raftsman.pid");
        let before = process()?;

        let relabelled = with_rack(N2);
        for hosts in [&[M1, &relabelled, N3][..], &[M1, N3]] {
            self.write_file(hosts, "")?;
            self.lab.refused(&format!("{DEPLOY} --yes --timeout 2s"), &["claim default/data needs its copy on n2"])?;
            ensure!(process()? == before, "n2 was restarted for {hosts:?}");
        }
        Ok(())
    }

    fn destroy_and_keep_copies(&self) -> Result<()> {
        let volume = self.lab.kubectl("get pvc data -o 'jsonpath={.spec.volumeName}'")?;

        self.write_file(&[M1, N2, N3], "")?;
        self.lab.shell(&format!("{DEPLOY} --destroy --yes"))?;

        for number in 1..=3 {
            let left = self.lab.on(number, "cd /var/lib/raftsman/node; find . -type f | cut -d/ -f2,3 | sort -u")?;
            ensure!(left.trim() == format!("replicated/{}", volume.trim()), "machine {number} keeps {left:?}");
        }
        Ok(())
    }
}
