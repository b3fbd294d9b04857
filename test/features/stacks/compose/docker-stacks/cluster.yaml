version: "3.9"
services:
  published:
    image: example/app:1
    ports:
      - "8080:80"
      - 81
      - "5000-5002:6000-6002/udp"
      - {target: 443, published: 443, mode: host}
      - {target: 22, published: 2222, mode: host, protocol: tcp}
      - {target: 53, published: 53, mode: host, protocol: udp}
      - {target: 53, published: 53, mode: host}
      - {target: 9000, mode: host}
    networks:
      front: {aliases: [www, published]}
      back:
  sized:
    image: example/app:1
    networks: [front, back]
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      labels: [tier=db]
      resources:
        limits: {cpus: "0.29", memory: 1.5G, pids: 100}
        reservations: {cpus: "0.001", memory: 20M}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3}
      update_config: {parallelism: 2, order: start-first}
      placement:
        constraints: [node.role == worker]
        preferences: [{spread: node.labels.zone}, {spread: node.id}]
  everywhere:
    image: example/app:1
    networks: [host]
    deploy: {mode: global}
networks:
  front: {attachable: true}
  back: {name: a-back, driver_opts: {encrypted: ""}}
  host: {external: true}
