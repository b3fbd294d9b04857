# etcd, and Redis with Sentinel. The members know each other only by their host names.
version: "3.8"

x-member: &member
  image: weft/stores
  deploy:
    replicas: 3
    placement: {max_replicas_per_node: 1}
    update_config: {parallelism: 1, delay: 5s, monitor: 1s}

services:
  etcd:
    <<: *member
    hostname: "etcd-{{.Task.Slot}}"
    volumes: ["etcd:/data"]
    command:
      - sh
      - -c
      - >-
        exec etcd --name $$HOSTNAME --data-dir /data
        --heartbeat-interval 300 --election-timeout 3000
        --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://$$HOSTNAME:2380
        --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$$HOSTNAME:2379
        --initial-cluster etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380

  redis:
    <<: *member
    hostname: "redis-{{.Task.Slot}}"
    volumes: ["redis:/data"]
    command:
      - sh
      - -c
      - |
        for slot in 1 2 3; do
          primary=$$(redis-cli -h sentinel-$$slot -p 26379 sentinel get-master-addr-by-name main | head -n 1)
          [ -z "$$primary" ] || break
        done
        [ "$${primary:=redis-1}" = $$HOSTNAME ] || set -- --replicaof $$primary 6379
        exec redis-server --dir /data --appendonly yes --protected-mode no \
          --repl-diskless-sync-delay 0 --replica-announce-ip $$HOSTNAME "$$@"

  sentinel:
    <<: *member
    hostname: "sentinel-{{.Task.Slot}}"
    volumes: ["sentinel:/data"]
    command:
      - sh
      - -c
      - |
        if [ ! -f /data/sentinel.conf ]; then
          until redis-cli -h redis-1 ping; do sleep 1; done
          printf 'sentinel %s\n' 'resolve-hostnames yes' 'announce-hostnames yes' "announce-ip $$HOSTNAME" \
            'monitor main redis-1 6379 2' 'down-after-milliseconds main 5000' 'failover-timeout main 15000' \
            >/data/sentinel.conf
        fi
        exec redis-server /data/sentinel.conf --sentinel

volumes:
  etcd:
  redis:
  sentinel:
