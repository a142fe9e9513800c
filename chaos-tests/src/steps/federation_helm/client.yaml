# Logs `ok DOMAIN` or `failed DOMAIN` for each request, from the first moment at which both names answer.
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: shop}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: client
    image: raftsman.local/busybox:1
    imagePullPolicy: Never
    command:
    - sh
    - -c
    - |
      get() { timeout 3 wget -q -O /dev/null "http://web.shop.svc.$1.local/hostname" 2>/dev/null; }
      load() { while sleep 0.2; do if get "$1"; then echo "ok $1"; else echo "failed $1"; fi; done; }
      until get cluster && get clusterset; do echo waiting; sleep 1; done
      load cluster & load clusterset &
      touch /dev/shm/started
      wait
    startupProbe: {exec: {command: [test, -e, /dev/shm/started]}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 120}
