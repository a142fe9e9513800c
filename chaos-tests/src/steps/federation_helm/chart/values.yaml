image: raftsman.local/busybox:1
