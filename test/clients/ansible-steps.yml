# Manages a cluster with Ansible's community.docker. Each step runs twice, and the second run
# shows whether the step is idempotent. The playbook writes each run's outcome to `results`.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    web:
      name: web
      image: weft/busybox:latest
      command: [serve]
      resolve_image: false
      stop_grace_period: 1s
    health: {test: [CMD-SHELL, "true"], interval: 2s, timeout: 1s, retries: 2, start_period: 1s}
    steps:
      - [init, docker_swarm, {state: present}]
      - [Raft settings, docker_swarm, {state: present, election_tick: 20, heartbeat_tick: 2, snapshot_interval: 12345}]
      - [history limit, docker_swarm, {state: present, task_history_retention_limit: 7}]
      - [node labels, docker_node, {hostname: host1, labels: {zone: a}}]
      - [network, docker_network, {name: front, driver: overlay}]
      - [network with VNI, docker_network, {name: back, driver: overlay, driver_options: {com.docker.network.driver.overlay.vxlanid_list: "257"}}]
      - [secret, docker_secret, {name: password, data: secret}]
      - [config, docker_config, {name: site, data: plain}]
      - [templated config, docker_config, {name: who, data: !unsafe "{{.Service.Name}}", template_driver: golang}]
      - [create, web, {}]
      - [one network, web, {networks: [front]}]
      - [two networks, web, {networks: [front, {name: back, aliases: [www]}]}]
      - [network order, web, {networks: [{name: back, aliases: [www]}, front]}]
      - [health check, web, {healthcheck: "{{ health }}"}]
      - [other health check, web, {healthcheck: "{{ health | combine({'retries': 5}) }}"}]
      - [no health check, web, {healthcheck: {test: [NONE]}}]
      - [automatic port, web, {publish: [{target_port: 60001}]}]
      - [ports, web, {publish: [{published_port: 8080, target_port: 80}, {published_port: 53, target_port: 53, protocol: udp}]}]
      - [host port, web, {publish: [{published_port: 8081, target_port: 80, mode: host}]}]
      - [no ports, web, {publish: []}]
      - [dnsrr, web, {endpoint_mode: dnsrr}]
      - [forced update, web, {force_update: true}]
      - [after a forced update, web, {}]
      - [replicas, web, {replicas: 2}]
      - [environment, web, {env: {A: "1"}, labels: {b: ""}, container_labels: {c: "3"}, hostname: w, user: root, working_dir: /tmp}]
      - [files, web, {secrets: [{secret_name: password}], configs: [{config_name: who, filename: /who, mode: 384}]}]
      - [mounts, web, {mounts: [{source: /tmp, target: /host, readonly: true}, {source: data, target: /data, type: volume, no_copy: true}, {source: "", target: /t, type: tmpfs, tmpfs_size: 1M}]}]
      - [resources, web, {limits: {cpus: 0.5, memory: 64M}, reservations: {memory: 32M}}]
      - [placement, web, {placement: {constraints: [node.labels.zone == a], preferences: [{spread: node.id}], replicas_max_per_node: 3}}]
      - [policies, web, {restart_config: {condition: on-failure, delay: 1s, max_attempts: 0}, update_config: {order: start-first, parallelism: 0}, rollback_config: {delay: 0s}}]
      - [names, web, {dns: [192.0.2.1], dns_search: [example.com], hosts: {db: 192.0.2.2}}]
      - [kernel, web, {cap_add: [NET_ADMIN], sysctls: {net.ipv4.ip_forward: "1"}, init: false, read_only: false, tty: false}]
      - [logging, web, {logging: {driver: json-file, options: {max-size: 1m}}}]
      - [global service, web, {name: agent, mode: global, networks: [front]}]
      - [remove, web, {state: absent}]
      - [remove the config, docker_config, {name: who, state: absent}]
      - [remove the secret, docker_secret, {name: password, state: absent}]
      - [leave, docker_swarm, {state: absent, force: true}]
  tasks:
    - ansible.builtin.include_tasks: ansible-step.yml
      loop: "{{ steps | zip(steps) | flatten(levels=1) }}"
      loop_control: {label: "{{ item[0] }}"}
    - ansible.builtin.copy: {dest: "{{ results }}", content: "{{ outcomes | join('\n') }}"}
