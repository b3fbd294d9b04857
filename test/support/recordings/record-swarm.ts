// Records the objects of a real Docker Swarm for the tests of `weft import swarm`. Needs root.
//
//     [WEFT_TEST_DOCKERD=PATH] node test/support/recordings/record-swarm.ts
//
// Writes test/swarm-import/recorded/MAJOR.json, named after the engine's major version.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readSwarm } from '../../../src/features/stacks/cli/swarm-reader.ts';
import { DEBIAN_DOCKER } from '../docker/docker-command.ts';
import { DockerEngine } from '../docker/docker-engine.ts';
import { Lab } from '../lab/lab.ts';

const STACK = `
version: "3.9"
services:
  web:
    image: example/web:1
    entrypoint: [/bin/sh, -c]
    command: ['echo "$$HOME" $\${X:-y}', "", "yes", "0440", "1:30", "a\\nb\\e[0m", "~"]
    environment: {PASSWORD: "pa$$word", EMPTY: "", SLOT: "{{.Task.Slot}}", FLAG: "on", URL: "a=b#c"}
    hostname: "web-{{.Task.Slot}}"
    working_dir: /srv
    user: "1000:1000"
    tty: true
    stdin_open: true
    init: true
    read_only: true
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    labels: {empty: "", rule: "Host(\`a\`) && $$1"}
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    sysctls: {net.core.somaxconn: "1024"}
    ulimits: {nofile: {soft: 1024, hard: 4096}, memlock: -1}
    extra_hosts: ["old:192.0.2.9", "six:2001:db8::9"]
    dns: [192.0.2.53, 192.0.2.1]
    dns_search: [b.example, a.example]
    healthcheck: {test: "test $$PPID", interval: 1500ms, timeout: 1s, retries: 2, start_period: 1h}
    logging: {driver: json-file, options: {max-size: 1m}}
    ports: ["8080:80", "8053:53/udp", "90", {target: 91, published: 9091, mode: host}]
    networks: {default: {aliases: [www]}, shared: {}}
    configs: [{source: site, target: /etc/site, uid: "5", gid: "6", mode: 0440}, common]
    secrets: [password]
    volumes:
      - data:/data
      - legacy:/legacy:ro
      - {type: volume, source: nfs, target: /nfs, volume: {nocopy: true}}
      - {type: bind, source: /srv, target: /srv, bind: {propagation: rslave}}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 1000}}
    deploy:
      replicas: 0
      labels: {traefik.enable: "true"}
      resources:
        limits: {cpus: "10", memory: 64M, pids: 100}
        reservations:
          cpus: "0.125"
          memory: 32M
          generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]
      restart_policy: {condition: on-failure, delay: 0s, max_attempts: 3, window: 2m}
      placement:
        constraints: [node.role == manager]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 2
      update_config: {parallelism: 0, delay: 5s, failure_action: rollback, max_failure_ratio: 0.3, order: start-first}
      rollback_config: {parallelism: 2, monitor: 20s}
  agent:
    image: example/agent:1
    healthcheck: {disable: true}
    deploy: {mode: global, endpoint_mode: dnsrr, placement: {constraints: [node.role == worker]}}
networks:
  default: {driver_opts: {encrypted: ""}, labels: {tier: front}}
  shared: {external: true}
volumes:
  data: {labels: {backup: daily}}
  legacy: {external: true}
  nfs: {driver_opts: {type: nfs, o: addr=192.0.2.7, device: ":/export"}}
configs: {site: {file: ./site}, common: {external: true}}
secrets: {password: {file: ./site}}
`;

const CREATE = 'service create --detach --no-resolve-image --constraint node.role==worker';
const MTU = 'com.docker.network.driver.mtu=1400';

const lab = new Lab();
const host = lab.addHost('host1');
const engine = await DockerEngine.start(lab, host, { images: [] });
try {
  const { stdout } = await engine.docker(['version', '--format', '{{.Server.Version}}']);
  const [major] = stdout.split('.');
  const cli = major === '20' ? DEBIAN_DOCKER : 'docker';
  const docker = async (line: string) =>
    (await engine.docker(line.split(' '), { cli })).stdout.trim();
  const [stack, site] = [join(lab.folder, 'stack.yml'), join(lab.folder, 'site')];
  writeFileSync(stack, STACK);
  writeFileSync(site, Uint8Array.of(0x24, 0x00, 0xff, 0x0a));
  await docker(`swarm init --advertise-addr ${host.address}`);
  await docker('node update --label-add zone=a host1');
  await docker(`network create -d overlay --attachable --opt ${MTU} shared`);
  await docker(`config create --label owner=ops common ${site}`);
  await docker(`stack deploy --resolve-image never -c ${stack} shop`);
  const nodeId = await docker('node ls -q');
  await docker(`${CREATE} --name db --network shared --constraint node.id==${nodeId} example/db`);
  await docker(
    `${CREATE} --name probe --network host --group 7 --dns-option ndots:2 example/probe`,
  );
  await docker(
    `${CREATE} --name seed --mode replicated-job --replicas 4 --max-concurrent 2 example/seed`,
  );
  const swarm = await readSwarm(engine.socket);
  const file = new URL(`../../features/stacks/import/recorded/${major}.json`, import.meta.url);
  writeFileSync(file, `${JSON.stringify({ ...swarm, tasks: [] }, null, 2)}\n`);
} finally {
  await engine.stop();
  await lab.close();
}
