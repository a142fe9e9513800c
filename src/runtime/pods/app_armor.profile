# What containers with appArmorProfile.type RuntimeDefault run under: they may do what their capabilities allow, but not mount,
# change the machine's kernel through /proc or /sys, or reach into processes under another profile.
profile raftsman-default flags=(attach_disconnected,mediate_deleted) {
  file,
  network,
  capability,
  umount,
  deny mount,

  signal (receive),
  signal (send) peer=raftsman-default,
  ptrace (readby,tracedby),
  ptrace (read,trace) peer=raftsman-default,

  deny /proc/* w,
  deny /proc/{acpi,bus,driver,fs,irq,scsi}/** w,
  # Of kernel parameters only those of shared memory are left: kernel/shm*.
  deny /proc/sys/[^k]** w,
  deny /proc/sys/kernel/{?,??,[^s]**,s[^h]**,sh[^m]**} w,
  deny /proc/{kcore,kmem,mem,sysrq-trigger} rwklx,

  # Of /sys only fs/cgroup is left.
  deny /sys/[^f]*/** wklx,
  deny /sys/f[^s]*/** wklx,
  deny /sys/fs/[^c]*/** wklx,
  deny /sys/fs/c[^g]*/** wklx,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwklx,
}
