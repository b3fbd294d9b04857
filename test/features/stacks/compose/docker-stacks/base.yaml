version: "3.9"
services:
  merged:
    image: example/app:1
    command: [serve]
    environment: {A: "1", B: "1"}
    volumes: [/srv/z:/z, /srv/m:/m]
    cap_add: [CHOWN]
    dns: [192.0.2.53]
    extra_hosts: ["z:192.0.2.1"]
    ports: [{target: 90, published: 9090, mode: host}]
