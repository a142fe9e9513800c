# Deposed leaders stay alive as followers: their tasks must stop when their term ends.
scenario: deposed
seconds: 90
steps:
- {atMs: 8000, forMs: 1000, fault: transfer, who: follower-1}
- {atMs: 22000, forMs: 3000, fault: pause, who: leader}
- {atMs: 40000, forMs: 1000, fault: transfer, who: follower-2}
- {atMs: 55000, forMs: 4000, fault: partition, from: [leader], to: [m1, m2, m3, n1, n2, n3], oneWay: false}
- {atMs: 75000, forMs: 1000, fault: transfer, who: follower-1}
