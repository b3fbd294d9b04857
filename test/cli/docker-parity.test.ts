// Tests that run the docker CLI and weft's CLI against one manager and compare what they print.
import { existsSync } from 'node:fs';
import { type Test, test } from 'tap';
import { DEBIAN_DOCKER, docker } from '../support/docker/docker-command.ts';
import { FAKE_CERTIFICATES } from '../support/manager/fake-certificates.ts';
import { FakeAgent } from '../support/manager/manager-agent.ts';
import { majorVersionOf } from './docker-version.ts';
import { weft } from './fake-agent.ts';
import { type RealManager, startRealManager } from './real-manager.ts';

const skip = !existsSync(DEBIAN_DOCKER) && 'needs the docker CLI';

/** Docker's commands and flags that weft lacks, with the reason. */
const LACKING: Readonly<Record<string, string>> = {
  'network connect': 'acts on a container, which the docker CLI manages',
  'network disconnect': 'acts on a container, which the docker CLI manages',
  'secret create -d, --driver': 'weft has no secret drivers',
  '--credential-spec': 'applies only to Windows',
  '--isolation': 'applies only to Windows',
  '--external-ca': 'weft signs certificates itself',
  '--kubeconfig': 'selects Kubernetes; Docker 23 removed the flag',
  '--orchestrator': 'selects Kubernetes; Docker 23 removed the flag',
};

function flagsOf(help: string): string[] {
  return [...help.matchAll(/^ {2,6}((?:-\w, )?--[\w-]+)/gm)].map(([, flag = '']) => flag);
}

for (const cli of [DEBIAN_DOCKER, 'docker']) {
  test(`weft has every command, alias and flag that ${cli} lists`, { skip }, async (t) => {
    const { socket } = await startRealManager(t);
    const helpOf = async (path: string) =>
      (await docker(socket, [...path.split(' '), '--help'], { cli })).stdout;
    const compare = async (path: string): Promise<void> => {
      const theirs = await helpOf(path);
      const own = path.replace(/^swarm /, '').split(' ');
      const ours = (await weft(undefined, [...own, '--help'])).stdout;
      const known = flagsOf(ours).flatMap((flag) => [flag, flag.replace(/^-\w, /, '')]);
      const missing = flagsOf(theirs).filter(
        (flag) => !known.includes(flag) && !(flag in LACKING || `${path} ${flag}` in LACKING),
      );
      t.same(missing, [], path);
      const aliases = /^Aliases:\n(.*)/m.exec(theirs)?.[1]?.match(/\w+(?=,|$)/g) ?? [];
      for (const alias of [...aliases, own.at(-1) ?? '']) {
        const { stdout } = await weft(undefined, [...own.slice(0, -1), alias, '--help']);
        t.match(stdout, `Usage: weft ${own.join(' ')}`, `${path} as ${alias}`);
      }
    };
    for (const family of ['swarm', 'node', 'network', 'secret', 'config', 'service', 'stack']) {
      const names = (await helpOf(family)).split('Commands:')[1]?.match(/(?<=^ {2})[\w-]+/gm) ?? [];
      t.ok(names.length >= 4, `docker ${family} lists its commands`);
      const paths = names.map((name) => `${family} ${name}`).filter((path) => !(path in LACKING));
      await Promise.all(paths.map(compare));
    }
  });
}

const WEB = `service create -d --no-resolve-image --name shop_web --replicas 2 --network back
  --label com.docker.stack.namespace=shop --label bare -e A=1 -e B=2 -w /srv -u www --init
  -p 8080-8082:80-82 -p 53:53/udp -p mode=host,target=90,published=9090 --secret key --config page
  --constraint node.platform.os==linux --placement-pref spread=node.labels.zone
  --replicas-max-per-node 2 --update-delay 90s --update-max-failure-ratio 0.25
  --rollback-monitor 1500ms --cap-add NET_ADMIN --cap-drop CHOWN --sysctl net.core.somaxconn=99
  --ulimit nofile=10:20 --mount source=data,target=/data,readonly --log-driver json-file
  --log-opt max-size=1m --limit-cpu 0.5 --limit-memory 1500m --limit-pids 9 --reserve-memory 4m
  --health-cmd true --health-interval 1h --health-timeout 500ms --health-retries 2
  library/nginx:1@sha256:${'a'.repeat(64)} serve --port 80`;

/** Fake certificates whose root has a subject and a key in base64, which the docker CLI requires. */
const certificates: typeof FAKE_CERTIFICATES = {
  ...FAKE_CERTIFICATES,
  read: (text) => {
    const read = FAKE_CERTIFICATES.read(text);
    return read.subject === 'swarm-ca' ? { ...read, subject: 'Zm9v', publicKey: 'YmFy' } : read;
  },
};

/** Creates objects that use every part of Docker's layouts. */
async function startCluster(t: Test): Promise<RealManager> {
  let nodeId: string | undefined;
  const manager = await startRealManager(t, {
    cluster: { certificates },
    deps: { certificates },
    localNodeId: () => nodeId,
  });
  nodeId = manager.nodeId;
  const { lab, socket, must } = manager;
  const beta = await FakeAgent.join(lab, 'beta');
  const trustRoot = (await lab.get('/swarm')).body.TLSInfo.TrustRoot;
  const description = {
    hostname: 'beta',
    platform: { architecture: 'aarch64', os: 'linux' },
    resources: { nanoCpus: 2.5e9, memoryBytes: 8.192e9 },
    agentVersion: '0.1.0',
    labels: { disk: 'ssd' },
    runtimes: ['docker' as const],
    features: ['host-options', 'templates'],
    engine: {
      version: '28.0.0',
      plugins: [
        { type: 'Volume', name: 'local' },
        { type: 'Log', name: 'json-file' },
        { type: 'Log', name: 'local' },
      ],
    },
    tls: { trustRoot, issuerSubject: 'Zm9v', issuerPublicKey: 'YmFy' },
  };
  await beta.report([], { description });
  await must('node update --label-add zone=a --label-add bare beta');
  await must('network create --label com.example.cost-center=a,b=c --subnet 10.9.0.0/24 back');
  await must('secret create -l b=2 key -');
  await must('config create -l b=2 --template-driver golang page -');
  for (const line of [
    WEB,
    'service create -d --no-resolve-image --name each --mode global --constraint node.labels.zone==a example.org:5000/agent:2',
    'service create -d --no-resolve-image --name once --mode global-job --constraint node.labels.zone==a job:1',
    'service update -d --no-resolve-image --force each',
  ]) {
    await docker(socket, line.split(/\s+/));
    await lab.time.advance(1_000);
  }
  for (const { id, serviceName } of beta.running) {
    if (serviceName === 'once') await beta.reportState(id, 'complete');
  }
  await lab.time.advance(30_000);
  return manager;
}

const TASK_FIELDS = '{{.ID}} {{.Name}} {{.Image}} {{.Node}} {{.DesiredState}} {{.Ports}}';

const COMPARED: readonly (readonly [line: string, format?: string])[] = [
  ['node ls'],
  ['node ls -q -f node.label=zone=a'],
  ['node ls -f membership=accepted', 'json'],
  ['node ls', 'table {{.ID}}{{if .Self}}*{{end}}\\t{{.TLSStatus}}\\t{{pad .Hostname 2 1}}|'],
  ['node inspect --pretty alpha beta'],
  ['node inspect self', '{{.Description.Hostname}} {{json .Spec.Labels}}'],
  ['node ps beta'],
  ['node ps -q --no-trunc self beta'],
  ['network ls'],
  ['network ls -q --no-trunc -f dangling=false -f type=custom'],
  ['network ls', 'table {{.ID}}\\t{{.IPv4}}\\t{{.IPv6}}\\t{{.Internal}}\\t{{.Labels}}'],
  ['network ls', 'table {{.Name}}\\t{{.Label "com.example.cost-center"}}'],
  ['network inspect -v back', '{{range .IPAM.Config}}{{.Subnet}}{{end}} {{len .Services}}'],
  ['secret ls'],
  ['secret ls -f label=b=2', 'json'],
  ['secret inspect --pretty key'],
  ['config ls'],
  ['config ls', 'table {{upper .Name}}\\t{{.Labels}}\\t{{.UpdatedAt}}'],
  ['config inspect page', 'pretty'],
  ['config inspect page', '{{.Spec.Templating.Name}}'],
  ['service ls -f name=shop -f name=each'],
  ['service ls -q=true'],
  ['service ls -f mode=replicated', 'json'],
  ['service ls', '{{.Name}}: {{.Replicas}}'],
  ['service inspect --pretty shop_web each once'],
  ['service inspect each', '{{.Spec.TaskTemplate.RestartPolicy.Condition}}'],
  ['service inspect each shop_web', '{{if .Spec.Mode.Global}}global{{end}} {{json .Spec.Mode}}'],
  ['service ps each once'],
  ['service ps -q each'],
  ['service ps --no-trunc --no-resolve shop_web'],
  ['service ps -f=node=self -f node=beta each', TASK_FIELDS],
  ['service ps each', `table ${TASK_FIELDS}`],
  ['node ls', 'raw'],
  ['network ls', 'raw'],
  ['service ps each', 'raw'],
  ['stack services shop', 'raw'],
  ['stack ls'],
  ['stack ls', 'json'],
  ['stack services shop'],
  ['stack ps shop --no-trunc -f desired-state=running', 'json'],
];

/**
 * Removes the differences that are not layout. The two CLIs have different clocks, order and escape
 * JSON differently, and only Docker pads the end of a table's line.
 */
function comparable(text: string, argv: readonly string[]): unknown {
  const timeless = text.replace(/(?:less than a|about an?|\d+) [a-z]+ ago/gi, 'AGE');
  if (argv.some((word) => word.endsWith('pretty'))) return timeless;
  if (argv.includes('json')) return timeless.split(/\n(?!$)/).map((line) => JSON.parse(line));
  // The length of an age changes the width of its column.
  return (timeless === text ? text : timeless.replace(/ {3,}/g, '   ')).replace(/ +$/gm, '');
}

/** Major version of the docker CLI on the PATH. Older versions lack some of the compared fields. */
const major = await majorVersionOf('docker');
const current = { skip: !(major >= 28) && 'needs docker CLI 28' };

test('lists and inspections print the same text as the docker CLI', current, async (t) => {
  const { socket } = await startCluster(t);
  for (const [line, format] of COMPARED) {
    const argv = [...line.split(' '), ...(format === undefined ? [] : ['--format', format])];
    const [theirs, ours] = await Promise.all([
      docker(socket, argv),
      weft(undefined, ['-H', `unix://${socket}`, ...argv]),
    ]);
    t.not(theirs.stdout.trim(), '');
    t.strictSame(
      comparable(ours.stdout + ours.stderr, argv),
      comparable(theirs.stdout, argv),
      argv.join(' '),
    );
  }
});
