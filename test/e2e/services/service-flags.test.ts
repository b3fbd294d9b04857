// Compares `weft service create|update` with the docker CLI. The same flags must produce the same
// stored spec.
import { test } from 'tap';
import { weft } from '../../cli/fake-agent.ts';
import { DEBIAN_DOCKER, docker } from '../../support/docker/docker-command.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

/** Spec fields whose list order is significant. */
const ORDERED: readonly string[] = ['Args', 'Command', 'Test', 'Hosts'];

const CREATE: readonly string[] = [
  '--replicas 0 --publish 8004:80 --publish 8005:80 --publish 8053:53/udp --publish 9053:53',
  '--publish mode=host,target=80,published=8010 --network one --constraint node.role==worker',
  '--env A=1 --label a=b --container-label c=d --user app --workdir /app --hostname web',
  '--mount type=volume,source=data,target=/data,volume-opt=o=rw --mount type=tmpfs,dst=/tmp,tmpfs-size=64m',
  '--mount type=bind,src=/srv,dst=/srv,ro,bind-propagation=rslave --secret password --config site',
  '--dns 192.0.2.1 --dns-search example.com --dns-option ndots:2 --host db:192.0.2.7',
  '--cap-add net_admin --cap-drop CHOWN --sysctl net.core.somaxconn=1024 --ulimit nofile=10:20',
  '--init --read-only --stop-grace-period 5s --stop-signal SIGINT --restart-delay 1s',
  '--log-driver json-file --log-opt max-size=1m --generic-resource gpu=2 --group 5',
  '--health-cmd true --health-retries 2 --limit-memory 64m --reserve-cpu 0.5 --entrypoint /bin/sh',
];

/** Flags for successive `service update` commands. Each update builds on the previous updates. */
const UPDATES: readonly string[] = [
  '--publish-add 8006:80',
  '--publish-add published=8007,target=81,protocol=udp',
  '--publish-rm 53/udp',
  '--publish-rm 8003:81 --publish-add 8053:53/udp',
  '--publish-rm 80',
  '--publish-rm mode=host,target=80 --publish-rm 53',
  '--endpoint-mode dnsrr --publish-rm 53/udp --publish-rm 81/udp',
  '--endpoint-mode vip --publish-add 8004:80',
  '--network-add name=two,alias=web.example.com --network-rm one',
  '--mount-add type=volume,source=other,target=/data --mount-rm /tmp',
  '--user 1:2 --workdir /tmp --hostname other --stop-grace-period 1m --stop-signal SIGTERM',
  '--env-add A=2 --env-add B=3',
  '--env-rm A --label-rm a --label-add x=y --container-label-rm c --container-label-add e=f',
  '--constraint-rm node.role==worker --constraint-add node.labels.zone==a',
  '--dns-add 192.0.2.2 --dns-rm 192.0.2.1 --dns-search-rm example.com --dns-option-add debug',
  '--host-add db2:192.0.2.8 --host-rm db:192.0.2.7',
  '--cap-add CHOWN --cap-drop NET_ADMIN',
  '--cap-add CHOWN --cap-add SYS_TIME --cap-drop NET_ADMIN',
  '--sysctl-rm net.core.somaxconn --sysctl-add net.ipv4.ip_forward=1',
  '--ulimit-add nproc=5 --ulimit-rm nofile',
  '--limit-cpu 0.5 --limit-pids 9 --reserve-memory 32m',
  '--generic-resource-add disk=1 --generic-resource-rm gpu',
  '--restart-condition on-failure --restart-max-attempts 3 --restart-window 10s',
  '--update-parallelism 2 --update-order start-first --rollback-delay 3s',
  '--no-healthcheck',
  '--health-interval 3s',
  '--health-cmd false --init=false --read-only=false --tty',
  '--replicas-max-per-node 2 --placement-pref-add spread=node.labels.zone',
  '--placement-pref-rm spread=node.labels.zone --group-add 7 --group-rm 5',
  '--secret-rm password --config-rm site',
  '--secret-add source=password,target=pass,mode=0400 --config-add site',
  '--args "-c true" --entrypoint "/bin/bash -x" --image alpine:3',
  '--log-driver local --log-opt max-file=2 --force',
];

/** Commands and `--format` templates for which both CLIs must print the same output. */
const FORMATS: readonly (readonly [string, string])[] = [
  ['service ls', '{{.ID}} {{.Name}} {{.Replicas}} {{.Mode}} {{.Image}}'],
  ['service ls', 'table {{.Name}}\\t{{.Replicas}}\\t{{upper .Mode}}'],
  ['service ls', '{{json .Name}}'],
  ['network ls', 'table {{.ID}}\\t{{.Driver}}\\t{{.Scope}}\\t{{.Internal}}'],
  ['node ls', '{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}} {{.Self}}'],
  ['secret ls', '{{.ID}} {{.Name}} {{truncate .ID 5}}'],
  ['service inspect web', '{{.Spec.Name}} {{.Spec.Labels}} {{len .Spec.EndpointSpec.Ports}}'],
  ['service inspect web', '{{range $i, $p := .Endpoint.Ports}}{{$i}}={{$p.PublishedPort}} {{end}}'],
  ['service inspect web', '{{join .Spec.TaskTemplate.ContainerSpec.Args "+"}} {{.ID}}'],
  ['network inspect one', '{{.ID}} {{(index .IPAM.Config 0).Subnet}} {{.Attachable}}'],
  ['node inspect self', '{{if .ManagerStatus}}{{.ManagerStatus.Leader}}{{end}} {{.Spec.Role}}'],
];

const skip = !canMakeLab() && 'needs root';
test('weft and the docker CLI store the same service specs for the same flags', {
  skip,
  timeout: 280_000,
}, async (t) => {
  const { socket } = (await borrowCluster(t)).manager;
  const host = { host: `unix://${socket}`, socket, requests: [] };
  const run = async (...args: readonly string[]): Promise<string> => {
    const { code, stdout, stderr } = await weft(host, args, { files: { '-': 'data' } });
    if (code !== 0) throw new Error(`weft ${args.join(' ')}: ${stderr}`);
    return stdout.trim();
  };
  const spec = async (): Promise<unknown> =>
    comparable('', JSON.parse(await run('service', 'inspect', '--format', 'json', 'web')).Spec);
  await run('network', 'create', 'one');
  await run('network', 'create', 'two');
  await run('secret', 'create', 'password', '-');
  await run('config', 'create', 'site', '-');

  const steps = [
    ['create', `--name web ${CREATE.join(' ')} nginx:1 -c "sleep 9"`] as const,
    ...UPDATES.map((flags) => ['update', `${flags} web`] as const),
  ];
  const specsOfWeft: unknown[] = [];
  for (const [verb, line] of steps) {
    await run('service', verb, '--detach', ...wordsOf(line));
    specsOfWeft.push(await spec());
  }
  await run('service', 'rm', 'web');

  for (const cli of [DEBIAN_DOCKER, 'docker']) {
    for (const [index, [verb, line]] of steps.entries()) {
      const words = ['service', verb, '--detach', '--no-resolve-image', ...wordsOf(line)];
      await docker(socket, words, { cli });
      t.same(specsOfWeft[index], await spec(), `${cli}: ${verb} ${line}`);
    }
    for (const [command, format] of FORMATS) {
      const words = [...command.split(' '), '--format', format];
      const printed = await docker(socket, words, { cli });
      t.equal(await run(...words), printed.stdout.trim(), `${cli}: ${command} ${format}`);
    }
    await docker(socket, ['service', 'rm', 'web'], { cli });
  }
});

/** Splits a line at spaces, keeping double-quoted text together. */
function wordsOf(line: string): string[] {
  return Array.from(line.matchAll(/"([^"]*)"|\S+/g), ([word, quoted]) => quoted ?? word);
}

/** Normalizes a spec for comparison: drops empty values, and sorts unordered lists. */
function comparable(key: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (Array.isArray(value)) {
    const items = value.map((item) => comparable('', item));
    return ORDERED.includes(key)
      ? items
      : items.sort((a, b) => JSON.stringify(a).localeCompare(JSON.stringify(b)));
  }
  const entries = Object.entries(value)
    .map(([name, inner]) => [name, comparable(name, inner)] as const)
    .filter(([, inner]) => !isNothing(inner));
  return Object.fromEntries(entries.sort(([a], [b]) => a.localeCompare(b)));
}

function isNothing(value: unknown): boolean {
  if (typeof value === 'object' && value !== null) return Object.keys(value).length === 0;
  return value === undefined || value === null || value === '' || value === 0 || value === false;
}
