//! `raftsman deploy` on a cluster whose replicated volume already lacks a copy.

use super::machines::Machines;
use super::{BUSYBOX, DEPLOY, DeployTest, M1, ensure_contains, with_rack};
use crate::cluster::Cluster;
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
    let mut machines = Machines::new()?;
    for (name, number) in [("m1", 1), ("n2", 2), ("n3", 3)] {
        machines.start(name, number, true)?;
        machines.trust(number)?;
    }
    machines.shell("ip address add 10.0.0.254/24 dev bridge")?;

    let test = DeployTest::new(c, machines)?;
    test.write_file(&[M1, N2, N3], "")?;
    test.machines.shell(DEPLOY)?;
    test.start_volume()?;

    test.machines.on(3, ISOLATE_COPIES)?;
    test.wait_for_volume(&["2/3", "Degraded"])?;
    test.spare_second_copy()?;

    test.destroy_and_keep_copies()
}

impl DeployTest<'_> {
    fn start_volume(&self) -> Result<()> {
        self.load_image()?;
        self.machines.write("volume.yaml", &MANIFEST.replace("IMAGE", BUSYBOX))?;
        self.kubectl("apply -f volume.yaml")?;
        self.kubectl("wait --for=condition=Ready pod/user --timeout=120s")?;

        self.wait_for_volume(&["3/3", "Healthy"])
    }

    fn wait_for_volume(&self, expected: &[&str]) -> Result<()> {
        let check = || ensure_contains(&self.machines.shell("./raftsman volume list")?, expected).map(|()| true);

        self.c.wait(&format!("the volume is {expected:?}"), TIMEOUT, check).map(drop)
    }

    fn spare_second_copy(&self) -> Result<()> {
        let process = || self.machines.on(2, "cat /run/systemd/raftsman.pid");
        let before = process()?;

        let relabelled = with_rack(N2);
        for hosts in [&[M1, &relabelled, N3][..], &[M1, N3]] {
            self.write_file(hosts, "")?;
            self.refused(&format!("{DEPLOY} --yes --timeout 2s"), &["claim default/data needs its copy on n2"])?;
            ensure!(process()? == before, "n2 was restarted for {hosts:?}");
        }
        Ok(())
    }

    fn destroy_and_keep_copies(&self) -> Result<()> {
        let volume = self.kubectl("get pvc data -o 'jsonpath={.spec.volumeName}'")?;

        self.write_file(&[M1, N2, N3], "")?;
        self.machines.shell(&format!("{DEPLOY} --destroy --yes"))?;

        for number in 1..=3 {
            let left =
                self.machines.on(number, "cd /var/lib/raftsman/node; find . -type f | cut -d/ -f2,3 | sort -u")?;
            ensure!(left.trim() == format!("replicated/{}", volume.trim()), "machine {number} keeps {left:?}");
        }
        Ok(())
    }
}
