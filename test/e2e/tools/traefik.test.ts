// Runs the real Traefik as a container, which finds the tasks' addresses through the API.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { BUSYBOX_IMAGE, readWho } from '../../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import { importTraefik, TRAEFIK_IMAGE } from '../../support/docker/traefik-image.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

const stackOf = (socket: string): string => `
services:
  traefik:
    image: ${TRAEFIK_IMAGE}
    command: [--providers.swarm.exposedByDefault=false, "--entrypoints.web.address=:80"]
    ports: ["80:80"]
    volumes: ["${socket}:/var/run/docker.sock:ro"]
  web:
    image: ${BUSYBOX_IMAGE}
    command: serve
    hostname: web
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.routers.web.rule=PathPrefix(\`/\`)
        - traefik.http.services.web.loadbalancer.server.port=80
`;

test('Traefik routes to a service', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { hosts, manager } = await startEngineCluster(lab, 1);
  t.teardown(() => stopEngines(hosts));
  for (const { engine } of hosts) await importTraefik(engine);
  const client = lab.addHost('client');
  const file = join(lab.folder, 'edge.yml');
  writeFileSync(file, stackOf(manager.socket));
  await manager.weft('stack', 'deploy', '--resolve-image', 'never', '--compose-file', file, 'edge');
  const curl = ['curl', '-fsS', '--noproxy', '*', '-m', '3', `http://${manager.host.address}/`];
  const ask = () => lab.exec(client, curl).catch(() => undefined);
  const { stdout } = await eventually('Traefik has the route', ask, 90_000);
  t.equal(readWho(stdout).hostname, 'web');
});
