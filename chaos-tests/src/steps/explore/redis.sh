#!/bin/sh
# redis.sh server | sentinel | client COMMAND...: each member has a Service, because Sentinel remembers addresses.
set -eu

if [ "$1" = client ]; then
  shift
  master=$(timeout 1 redis-cli -h "$SENTINEL_SERVICE_HOST" -p 26379 sentinel get-master-addr-by-name main | head -n 1)
  exec timeout 5 redis-cli -e -h "${master:?}" "$@"
fi

address=$(env | sed -n "s/^REDIS_$(hostname | cut -d- -f2)_SERVICE_HOST=//p")
config=/data/$1.conf

# Both programs record failovers in their configuration files.
if [ ! -s "$config" ]; then
  {
    printf '%s\n' 'dir /data' 'protected-mode no'
    if [ "$1" = sentinel ]; then
      printf 'sentinel %s\n' "monitor main $REDIS_0_SERVICE_HOST 6379 2" "announce-ip $address" \
        'down-after-milliseconds main 2000' 'failover-timeout main 5000'
      # Sentinel looks for new replicas only every ten seconds, and the first fault may come sooner.
      printf 'sentinel known-replica main %s 6379\n' "$REDIS_1_SERVICE_HOST" "$REDIS_2_SERVICE_HOST"
    else
      printf '%s\n' 'appendonly yes' "replica-announce-ip $address"
      [ "$address" = "$REDIS_0_SERVICE_HOST" ] || echo "replicaof $REDIS_0_SERVICE_HOST 6379"
    fi
  } >"$config"
  sync "$config" /data
fi

if [ "$1" = sentinel ]; then exec redis-server "$config" --sentinel; fi
exec redis-server "$config"
