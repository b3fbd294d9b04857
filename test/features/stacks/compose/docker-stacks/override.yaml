version: "3.9"
services:
  merged:
    image: example/app:2
    environment: [B=2, C=2]
    volumes: ["/srv/a:/a:ro"]
    cap_add: [CHOWN, KILL]
    dns: [192.0.2.53, 192.0.2.54]
    extra_hosts: ["a:192.0.2.2", "z:192.0.2.1"]
    ports: [{target: 91, published: 8080, mode: host}]
