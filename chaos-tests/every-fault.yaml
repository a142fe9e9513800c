# Every kind of fault once (but those of disasters.yaml), one after the other: scripts/chaos.sh --replay chaos-tests/every-fault.yaml
scenario: every-fault
seconds: 262
steps:
- {atMs: 4000, forMs: 3000, fault: kill, who: leader}
- {atMs: 9000, forMs: 3000, fault: terminate, who: n2}
- {atMs: 14000, forMs: 3000, fault: pause, who: follower-1}
- {atMs: 19000, forMs: 1000, fault: kill-supervisor, who: n1, pick: 1}
- {atMs: 22000, forMs: 1000, fault: kill-container, who: n2, pick: 2}
- {atMs: 25000, forMs: 3000, fault: pause-container, who: n3, pick: 3}
- {atMs: 30000, forMs: 5000, fault: host-loss, who: m2}
- {atMs: 37000, forMs: 4000, fault: power-cut, who: [m3]}
- {atMs: 43000, forMs: 4000, fault: partition, from: [leader], to: [m1, m2, m3, n1, n2, n3], oneWay: true}
- {atMs: 49000, forMs: 4000, fault: flap, from: [m1], to: [m1, m2, m3, n1, n2, n3], periodMs: 400}
- {atMs: 55000, forMs: 4000, fault: unplug, who: n3}
- {atMs: 61000, forMs: 4000, fault: loss, who: m1, percent: 30}
- {atMs: 67000, forMs: 4000, fault: duplicate, who: m2, percent: 50}
- {atMs: 73000, forMs: 5000, fault: delay, who: m3, ms: 60}
- {atMs: 80000, forMs: 4000, fault: slow-link, who: n1, kbit: 800}
- {atMs: 86000, forMs: 4000, fault: slow-disk, who: leader, iops: 15}
- {atMs: 92000, forMs: 5000, fault: full-disk, who: m1}
- {atMs: 99000, forMs: 5000, fault: read-only-disk, who: m2}
- {atMs: 106000, forMs: 5000, fault: hung-disk, who: m3}
- {atMs: 113000, forMs: 5000, fault: failed-disk, who: m1}
- {atMs: 120000, forMs: 5000, fault: starve, who: m2, percent: 4}
- {atMs: 127000, forMs: 5000, fault: clock-jump, who: leader, seconds: -3600}
- {atMs: 134000, forMs: 5000, fault: expired-certificate, who: m3}
- {atMs: 141000, forMs: 5000, fault: expired-certificate, who: n2}
- {atMs: 148000, forMs: 1000, fault: transfer, who: m1}
- {atMs: 151000, forMs: 20000, fault: rolling-restart}
- {atMs: 173000, forMs: 12000, fault: add-master}
- {atMs: 187000, forMs: 12000, fault: replace-master, who: m3}
- {atMs: 201000, forMs: 10000, fault: add-node}
- {atMs: 213000, forMs: 1000, fault: terminate-supervisor, who: n1, pick: 1}
- {atMs: 217000, forMs: 6000, fault: pause-supervisor, who: n2, pick: 2}
- {atMs: 225000, forMs: 1000, fault: kill-guard, who: n1, pick: 0}
- {atMs: 229000, forMs: 1000, fault: terminate-guard, who: n2, pick: 0}
- {atMs: 233000, forMs: 6000, fault: pause-guard, who: n3, pick: 0}
- {atMs: 241000, forMs: 1000, fault: terminate-container, who: n3, pick: 2}
- {atMs: 251000, forMs: 5000, fault: starve-host, who: n1, percent: 10}
