# Two containers that differ only in their AppArmor profile. They have so much access that nothing else denies the checks.
apiVersion: v1
kind: ConfigMap
metadata: { name: app-armor }
data:
  checks: |
    check() { if sh -c "$2" >/dev/null 2>&1; then echo "allowed $1"; else echo "denied $1"; fi; }

    echo "profile $(cat /proc/self/attr/current)"
    # Removes the runtime's own protection of these paths, in this container.
    check unmount 'umount /proc/sys /proc/irq /proc/kcore'
    check mount 'mkdir /mounted && mount -t tmpfs none /mounted'

    sleep 999 &
    check inspect-own "readlink /proc/$!/ns/net"
    check signal-own "kill $!"
    check inspect-host 'readlink /proc/1/ns/net'
    check signal-host 'kill -0 1'

    # These only open the file.
    check write-file ': >>/file'
    check write-process ': >>/proc/self/oom_score_adj'
    check write-shm-sysctl ': >>/proc/sys/kernel/shmmax'
    check write-cgroup ': >>/sys/fs/cgroup/cgroup.procs'
    check write-kernel-sysctl ': >>/proc/sys/kernel/hostname'
    check write-net-sysctl ': >>/proc/sys/net/ipv4/ip_forward'
    check write-irq ': >>/proc/irq/default_smp_affinity'
    check write-sysfs ': >>/sys/module/printk/parameters/time'
    check read-sysfs ': </sys/module/printk/parameters/time'
    check read-kcore ': </proc/kcore'
    check read-securityfs ': </sys/kernel/security/lsm'

    # Busybox cannot choose a family, so these use the guest's Perl. Only EACCES counts: the module may be missing.
    check socket-inet "chroot /host perl -e 'socket(S, 2, 1, 0) or exit 1'"
    check socket-alg "chroot /host perl -e 'socket(S, 38, 5, 0) or exit(\$! == 13)'"
---
apiVersion: v1
kind: Pod
metadata: { name: app-armor }
spec:
  restartPolicy: Never
  hostPID: true
  containers:
  - name: confined
    image: raftsman.local/busybox:1
    command: [sh, /scripts/checks]
    securityContext:
      appArmorProfile: { type: RuntimeDefault }
      capabilities: &capabilities { add: [SYS_ADMIN, SYS_PTRACE, SYS_RAWIO, NET_ADMIN] }
    volumeMounts: &mounts
    - { name: scripts, mountPath: /scripts }
    - { name: sys, mountPath: /sys }
    - { name: cgroup, mountPath: /sys/fs/cgroup }
    - { name: host, mountPath: /host, readOnly: true }
  - name: unconfined
    image: raftsman.local/busybox:1
    command: [sh, /scripts/checks]
    securityContext:
      appArmorProfile: { type: Unconfined }
      capabilities: *capabilities
    volumeMounts: *mounts
  volumes:
  - { name: scripts, configMap: { name: app-armor } }
  - { name: sys, hostPath: { path: /sys } }
  - { name: cgroup, hostPath: { path: /sys/fs/cgroup } }
  - { name: host, hostPath: { path: / } }
