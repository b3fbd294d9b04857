version: "3.9"
services:
  capable:
    image: example/app:1
    cap_add: [net_admin, NET_ADMIN, CAP_CHOWN, SYS_TIME]
    cap_drop: [SYS_TIME, MKNOD]
    sysctls: {net.core.somaxconn: 1024}
    ulimits: {nproc: 512, nofile: {soft: 1024, hard: 4096}, memlock: -1, core: 0, fsize: 9223372036854775807}
    isolation: default
    privileged: true
    devices: [/dev/fuse]
  almighty:
    image: example/app:1
    cap_add: [ALL, CHOWN]
    cap_drop: [KILL, ALL]
    sysctls: [net.ipv4.ip_forward=1]
  hosts-in-list:
    image: example/app:1
    extra_hosts: ["b:192.0.2.1", "a:192.0.2.2", "b:192.0.2.3", "six:2001:db8::1", forgotten]
    dns: 192.0.2.53
    dns_search: [b.example, a.example]
  hosts-in-mapping:
    image: example/app:1
    extra_hosts: {z: 192.0.2.1, a: 192.0.2.2}
  files:
    image: example/app:1
    secrets:
      - token
      - {source: key, target: z.pem, uid: "33", gid: "33", mode: 0400}
      - {source: key, target: a.pem}
    configs: [{source: page, target: /etc/page, mode: 0644}, page]
secrets:
  token: {file: ./process.env}
  key: {file: ./process.env, name: shared-key, labels: {a: b}}
configs:
  page: {file: ./process.env}
