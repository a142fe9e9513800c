# The AppArmor profile for appArmorProfile.type RuntimeDefault. See apparmor.d(5) for the syntax.
#
# Namespaces, capabilities and file permissions decide what a container may do. This profile adds limits that still hold
# when a pod has more capabilities, the host's PID namespace, or a writable /proc or /sys. A container may not:
#
# 1. signal or inspect a process that runs under another profile or under none;
# 2. read the node's secrets from the kernel;
# 3. configure the kernel or the hardware, except for its own processes, shared memory and cgroups;
# 4. use the kernel's cryptographic sockets;
# 5. mount anything, because a file at another path would escape the rules for 2 and 3.

# A deny rule overrides every allow rule, and patterns have no negation. An exception is therefore written as the set of
# all other names: those that differ at some character, and those that end early. "shm" is excepted as a prefix.
@{not_fs} = {[^f/],f[^s/],fs?}* f
@{not_cgroup} = {[^c/],c[^g/],cg[^r/],cgr[^o/],cgro[^u/],cgrou[^p/],cgroup?}* c cg cgr cgro cgrou
@{not_kernel} = {[^k/],k[^e/],ke[^r/],ker[^n/],kern[^e/],kerne[^l/],kernel?}* k ke ker kern kerne
@{not_shm} = {[^s/],s[^h/],sh[^m/]}* s sh

# The flags apply the path rules to files that were deleted or opened outside the container, instead of rejecting them.
profile raftsman-default flags=(mediate_deleted, attach_disconnected) {
  # Allowed unless denied below.
  capability,
  file,
  network,

  # 1. Processes. The node must still be able to stop and inspect a container.
  signal peer=@{profile_name},
  ptrace peer=@{profile_name},
  signal receive,
  ptrace (tracedby, readby),

  # 2. Secrets.
  # The kernel's memory, and the commands that dump its state.
  deny /proc/{kcore,sysrq-trigger} rwxlk,
  # Security policies and boot measurements.
  deny /sys/kernel/security/** rwxlk,
  # EFI variables, and firmware tables with serial numbers and boot credentials.
  deny /sys/firmware/** rwxlk,
  # Energy counters, which are a side channel on other workloads.
  deny /sys/devices/virtual/powercap/** rwxlk,

  # 3. Configuration.
  # In sysfs, only the cgroup tree can be delegated to a container.
  deny /sys/@{not_fs}/** wxlk,
  deny /sys/fs/@{not_cgroup}/** wxlk,
  # A pod declares its sysctls, and the node sets them. Databases may still raise their IPC namespace's kernel.shm*.
  deny /proc/sys/@{not_kernel}{,/,/**} w,
  deny /proc/sys/kernel/@{not_shm}{,/,/**} w,
  # The node-wide parts of procfs: hardware, drivers, and the files beside the process directories.
  deny /proc/{acpi,bus,irq}/** w,
  deny /proc/{driver,fs,scsi}/** w,
  deny /proc/* w,

  # 4. Sockets. This rule takes effect only where the node's AppArmor mediates address families.
  deny network alg,

  # 5. Mounts. Unmounting gives no file another path.
  deny mount,
  umount,
}
