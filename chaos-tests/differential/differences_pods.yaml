# The differences from the kubelet with containerd that do not fail the test. README.md describes the format, and
# docs/differential.md the differences that users can notice. Patterns match the keys of pod_state.py; conditions and the
# properties of the host are in pod_conditions.py.

intended:
  ceiling: 18
  entries:
    - reason: A container's status has its user, as with containerd 2
      patterns: ['^container \S+ user\.linux\.\w+$']
      condition: is_only_in_raftsman
      host: containerd-1
    - reason: The status has the signal that ended a container, and the resources of a waiting one
      patterns: ['^container \S+ \w+\.terminated\.signal$', '^container \S+ (resources|allocatedResources)\..+']
      condition: is_only_in_raftsman
    - reason: A condition says whether a pod with a claim would fail over
      patterns: ['^status\.conditions\.raftsman\.io/Protected\.']
      condition: is_only_in_raftsman
    - reason: A container that has ended keeps its last state
      patterns: [' lastState\.']
      condition: is_state_of_removed_instance
    - reason: A failed pod is unready for that reason, even if a container never started
      patterns: ['Ready\.(reason|message)$']
      condition: is_unready_for_failure
    - reason: A container that failed to start has no start time
      patterns: ['\.startedAt$']
      condition: is_omitted_after_start_error
    - reason: The path of a probe or hook may begin with two slashes
      patterns: ['^requests']
      condition: keeps_double_slash
    - reason: An image's VOLUME is a part of the root file system
      patterns: ['^mount /image$']
      condition: is_unmounted_or_on_other_file_system
    - reason: The pod's own files and tmpfs volumes are nosuid and nodev
      patterns: ['^mount /(etc/(hosts|hostname|resolv\.conf)|dev/(termination-log|shm)|var/run/secrets/.+|(mnt|tmp)/.+)$']
      condition: adds_mount_restrictions
    - reason: The root of a volume of API objects is not world-writable
      patterns: ['^files (/mnt/(keys|downward|projected)|/run/secrets/.+)$']
      condition: removes_write_permissions
    - reason: A downward API volume is on disk
      patterns: ['^mount /mnt/downward$']
      condition: is_on_other_file_system
    - reason: The standard streams belong to the container's group
      patterns: ['^(stream \d|files /dev/(console|pts/0))$']
      condition: differs_only_in_group
    - reason: A capability may have the prefix CAP_
      patterns: ['^process Cap']
      condition: has_prefixed_capability
    - reason: The group in an image's USER applies
      patterns: ['^process (Gid|Groups)$']
      condition: has_group_from_image
    - reason: Swappiness turns swap off
      patterns: ['^memory/memory\.(memsw\.limit_in_bytes|swappiness)$']
      condition: is_in_both
      host: cgroup-v1
    - reason: A shared process namespace has only the cgroup hierarchies with controllers
      patterns: ['^mount /sys/fs/cgroup/systemd$']
      condition: is_omitted_in_shared_namespace
      host: cgroup-v1
    - reason: The console has a rule of its own, which allows only what the rule for all devices does
      patterns: ['^devices/devices\.list$']
      condition: adds_console_rule
      host: cgroup-v1

# Not intended.
known:
  ceiling: 3
  entries:
    - reason: The directories in a privileged container's /dev are world-writable
      patterns: ['^files /dev/']
      condition: is_world_writable_directory
    - reason: A privileged container's cgroups keep the host's mount options
      patterns: ['^mount /sys/fs/cgroup/']
      condition: is_writable_cgroup_without_restrictions
      host: cgroup-v1
    - reason: Adding ALL capabilities fails on a host that lacks one
      patterns: ['.*']
      condition: fails_to_add_all_capabilities
      host: missing-capability

older_peers:
  '1.34':
    ceiling: 1
    entries:
      - reason: A pod's status has its resources
        patterns: ['^status\.(resources|allocatedResources)\..+']
        condition: is_only_in_raftsman
