// Sends the same command lines through Docker's CLI and weft's CLI to one manager, and compares the
// stored specs.
import { deepStrictEqual } from 'node:assert';
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type Test, test } from 'tap';
import { splitWords } from '../../../src/cli/common/words.ts';
import { DEBIAN_DOCKER, docker } from '../../support/docker/docker-command.ts';
import { majorVersionOf } from '../docker-version.ts';
import { weft } from '../fake-agent.ts';
import { startRealManager } from '../real-manager.ts';

const CLIENTS: string[] = [];
for (const cli of ['docker', DEBIAN_DOCKER]) if ((await majorVersionOf(cli)) > 0) CLIENTS.push(cli);
const skip = CLIENTS.length === 0 && 'needs the docker CLI';
const ENV = { FROM_SHELL: 'x y' };
const ENV_FILE = '# comment\nIN_FILE=1\nFROM_SHELL\nUNSET_IN_FILE\n\nA=from file\n';

/** Flags that give a service a value in every list and policy. The updates start from them. */
const FULL = `--replicas 2 -l a=1 --label b --container-label c=1 --container-label d
  -e A=1 --env B=2 -e UNSET --network name=front,alias=www --secret one --config one
  --constraint node.role==manager --constraint node.labels.x!=y --placement-pref spread=node.labels.zone
  -p 8003:81 --publish 53:53 -p 53:53/udp -p 8004:80 -p 8005:80 -p mode=host,target=80,published=8010
  --mount type=bind,src=/srv,dst=/srv,ro --mount target=/data,source=data --group audio --group 7
  --host db:192.0.2.7 --host db:2001:db8::7 --host cache:192.0.2.8 --dns 192.0.2.53 --dns-search a.example
  --dns-option ndots:2 --sysctl net.core.somaxconn=9 --ulimit nofile=10:20 --ulimit core=-1
  --cap-add net_admin --cap-drop CAP_CHOWN --generic-resource gpu=2 --limit-cpu 0.5 --limit-memory 1g
  --reserve-cpu .25 --health-cmd true --health-retries 2 -u nobody -w /srv --hostname h -t --read-only
  --entrypoint "sh -c" --log-driver syslog --log-opt tag=x --update-delay 1s --restart-delay 1s
  app:1 serve --port 80`;

const CREATE = 'create -d --name web';
const CREATE_FULL = `${CREATE} ${FULL}`;

/** Arguments of `service create`. */
const CREATES = [
  FULL,
  'app',
  '-q --no-resolve-image --with-registry-auth registry.example.com:5000/team/app',
  '--quiet --detach=true --tty=false --init=false --user "" --workdir "" --limit-cpu 0 app',
  '--mode global --init --isolation default --endpoint-mode dnsrr --no-healthcheck app',
  '--mode replicated-job --replicas 6 --max-concurrent 2 app',
  '--mode global-job --restart-condition on-failure app',
  '--env-file ENV_FILE -e A=2 -e UNSET -e EMPTY= app',
  '-e FROM_SHELL app',
  '--stop-signal SIGINT --stop-grace-period 1m30s --replicas-max-per-node 2 app',
  '--oom-score-adj -5 --health-start-interval 2s app',
  '--restart-condition none --restart-max-attempts 3 --restart-window 2h app',
  '--limit-pids 9 --reserve-memory 1.5GiB --cap-add ALL --cap-add kill --cap-drop ALL app',
  `--health-interval 5s --health-timeout 1s --health-start-period 1m --health-retries 0
   --health-cmd "curl -f localhost" app`,
  `--update-parallelism 0 --update-monitor 9s --update-max-failure-ratio .5
   --update-failure-action rollback --update-order start-first app`,
  `--rollback-parallelism 2 --rollback-delay 3s --rollback-monitor 9s --rollback-order start-first
   --rollback-max-failure-ratio 0.25 --rollback-failure-action continue app`,
  '-p 80 -p 7000-7002:8000-8002/UDP -p target=9,published=0,protocol=udp app',
  '--secret src=one,target=key,uid=1,gid=2,mode=0400 --config source=two,target=/etc/two app',
  `--mount Type=TMPFS,Target=/tmp,tmpfs-size=1m,tmpfs-mode=1777
   --mount type=bind,source=/a,destination=/a,readonly=True,bind-propagation=rslave
   --mount dst=/v,src=v,volume-driver=local,volume-opt=type=nfs,volume-label=bare,volume-nocopy app`,
  '--network front --network back --placement-pref spread=node.id app',
  '--network host app',
  '--network bridge app',
];

/** Flags of `service update`, for a service with the flags in {@link FULL}. */
const UPDATES = [
  '-q',
  '--quiet --detach --force --replicas 3 --replicas-max-per-node 2',
  '--image other --no-resolve-image --with-registry-auth --args "a \'b c\'" --entrypoint env',
  '--args "" --entrypoint "" -u "" -w "" --hostname "" --tty=false --read-only=false',
  '--user 1:2 --workdir /x --init -t --isolation default --stop-signal HUP --stop-grace-period 0s',
  '--env-add A=3 --env-add FROM_SHELL --env-add GONE --env-rm B',
  '--label-add a=2 --label-rm b --container-label-add e=1 --container-label-rm c',
  '--constraint-add node.id==x --constraint-rm node.role==manager',
  '--oom-score-adj 7',
  '--placement-pref-add spread=node.labels.rack --placement-pref-rm spread=node.labels.zone',
  '--publish-add 8006:80 --publish-add 8004:80',
  '--publish-rm 53/udp --publish-rm 8003:81',
  '--publish-rm 53 --publish-rm 80 --publish-add 9000:80',
  '--publish-rm mode=host,target=80',
  '--publish-rm 53 --publish-rm 53/udp --publish-rm 80 --publish-rm 81 --endpoint-mode dnsrr',
  '--network-add name=back,alias=db --network-rm front',
  '--secret-add two --secret-rm one --config-add source=two,target=/x --config-rm one',
  '--mount-add type=tmpfs,target=/data --mount-rm /srv --group-add video --group-rm 7',
  '--host-add new:192.0.2.9 --host-rm cache --host-rm db:2001:db8::7',
  `--dns-add 192.0.2.54 --dns-rm 192.0.2.53 --dns-search-add b.example --dns-search-rm a.example
   --dns-option-add rotate --dns-option-rm ndots:2`,
  '--sysctl-add a.b=1 --sysctl-rm net.core.somaxconn=9 --ulimit-add nofile=5 --ulimit-rm core',
  '--cap-add chown --cap-drop net_admin --cap-drop kill',
  '--generic-resource-add ssd=1 --generic-resource-rm gpu',
  '--limit-cpu 0 --limit-memory 0 --limit-pids 5 --reserve-cpu 1 --reserve-memory 8m',
  `--health-cmd "" --health-interval 1s --health-timeout 2s --health-retries 4
   --health-start-period 3s`,
  '--no-healthcheck --log-driver local --log-opt max-size=1m',
  '--restart-condition on-failure --restart-delay 2s --restart-max-attempts 1 --restart-window 1m',
  `--update-parallelism 3 --update-delay 0s --update-monitor 1m --update-max-failure-ratio 1
   --update-failure-action continue --update-order start-first`,
  `--rollback-parallelism 0 --rollback-delay 1s --rollback-monitor 2s --rollback-order start-first
   --rollback-max-failure-ratio .5 --rollback-failure-action continue`,
];

/** Flags that the tables cannot compare. */
const NOT_COMPARED = {
  create: ['--credential-spec'], // The flag is for Windows.
  // Docker's CLI accepts the other two flags, but ignores their values.
  update: ['--credential-spec', '--max-concurrent', '--health-start-interval'],
};

/** Flags that Docker's CLI 20.10 lacks. */
const LATER_FLAGS = ['--oom-score-adj', '--health-start-interval'];

/** Lists whose order Docker's CLI changes: the CLI sorts them, or takes them from a Go map. */
const UNORDERED = /^(Env|Mounts|Ports|Networks|Ulimits|Groups|Constraints)$/;

/** Removes the differences that mean nothing to a manager: empty values, and the order of sets. */
function canonical(value: unknown, key = ''): unknown {
  if (typeof value !== 'object' || value === null) {
    return key === 'Isolation' && value === 'default' ? undefined : value || undefined;
  }
  if (key === 'Labels' || key === 'Mode') return Object.keys(value).length > 0 ? value : undefined;
  const entries = Object.entries(value)
    .map(([name, item]) => [name, canonical(item, name)] as const)
    .filter(([, item]) => item !== undefined);
  if (entries.length === 0) return undefined;
  if (!Array.isArray(value)) return Object.fromEntries(entries.sort());
  const items = entries.map(([, item]) => item);
  return UNORDERED.test(key) ? items.map((item) => JSON.stringify(item)).sort() : items;
}

/** Returns the long and short flags that a help text lists. */
function flagsOf(help: string): string[] {
  const terms = help.matchAll(/^ {2,6}(?:(-\w), )?(--[\w-]+)/gm);
  return [...terms].flatMap(([, short, long = '']) => (short ? [`${short}, ${long}`] : [long]));
}

function words(line: string): string[] {
  return [...splitWords(line.replaceAll('\n', ' '))];
}

/** Starts a manager, and returns a function that compares the clients' results of some commands. */
async function startComparison(t: Test, cli: string) {
  const { lab, must, socket } = await startRealManager(t);
  for (const name of ['front', 'back']) await must(`network create ${name}`);
  for (const name of ['one', 'two']) {
    await must(`secret create ${name} -`);
    await must(`config create ${name} -`);
  }
  const file = join(dirname(socket), 'vars');
  writeFileSync(file, ENV_FILE);
  const runWeft = async (argv: readonly string[]) => {
    const env = { ...ENV, WEFT_HOST: `unix://${socket}` };
    const { code, stderr } = await weft(undefined, argv, { env, files: { [file]: ENV_FILE } });
    if (code !== 0) throw new Error(`weft ${argv.join(' ')}: ${stderr}`);
  };
  const runDocker = (argv: readonly string[]) => docker(socket, argv, { cli, env: ENV });
  const storedSpec = async () => (await lab.get('/services/web')).body.Spec;
  /** Result of {@link CREATE_FULL} by client. The API repeats it for each further update. */
  const fullSpecs = new Map<unknown, unknown>();
  const specAfter = async (send: typeof runDocker | typeof runWeft, lines: readonly string[]) => {
    for (const line of lines) {
      if (line === CREATE_FULL && fullSpecs.has(send)) {
        await lab.post('/services/create', fullSpecs.get(send));
        deepStrictEqual(await storedSpec(), fullSpecs.get(send));
      } else {
        await send(['service', ...words(line.replace('ENV_FILE', file))]);
        if (line === CREATE_FULL) fullSpecs.set(send, await storedSpec());
      }
    }
    const spec = await storedSpec();
    await lab.delete('/services/web');
    await lab.time.advance(1_000);
    return canonical(spec);
  };
  const { stdout: help } = await runDocker(['service', 'create', '--help']);
  const unknown = LATER_FLAGS.filter((flag) => !help.includes(flag));
  return async (...lines: readonly string[]) => {
    if (unknown.some((flag) => lines.join(' ').includes(flag))) return;
    t.strictSame(
      await specAfter(runWeft, lines),
      await specAfter(runDocker, lines),
      lines.at(-1) ?? '',
    );
  };
}

for (const cli of CLIENTS) {
  test(`\`service create\` stores the same spec as ${cli}`, async (t) => {
    const compare = await startComparison(t, cli);
    for (const line of CREATES) await compare(`${CREATE} ${line}`);
  });

  test(`the commands that change a service store the same spec as ${cli}`, async (t) => {
    const compare = await startComparison(t, cli);
    for (const line of UPDATES) await compare(CREATE_FULL, `update -d ${line} web`);
    await compare(
      `${CREATE} --network host app`,
      'update -d --network-rm host --network-add back web',
    );
    await compare(CREATE_FULL, 'scale -d web=5');
    await compare(CREATE_FULL, 'update -d --image other web', 'rollback -d web');
    await compare(CREATE_FULL, 'update -d --image other web', 'update -d --rollback web');
  });
}

test("weft has every flag of Docker's CLI, and the tables compare each flag", {
  skip,
}, async (t) => {
  const { socket } = await startRealManager(t);
  const compared = {
    create: words(`${CREATE} ${CREATES.join(' ')}`),
    update: words(`-d --rollback ${UPDATES.join(' ')}`),
  };
  for (const command of ['create', 'update', 'scale', 'rollback'] as const) {
    const argv = ['service', command, '--help'];
    const ours = flagsOf((await weft(undefined, argv)).stdout);
    for (const cli of CLIENTS) {
      const theirs = flagsOf((await docker(socket, argv, { cli })).stdout);
      t.ok(theirs.includes('-d, --detach'), `${cli} lists the flags of ${command}`);
      const unlisted = theirs.filter((flag) => !ours.some((our) => our.endsWith(flag)));
      for (const flag of unlisted) {
        t.match(flag, /^--(credential-spec|isolation)$/, 'the help omits only flags for Windows');
        const { stderr } = await weft(undefined, ['service', command, flag, 'x', 'web']);
        t.match(stderr, 'this flag is for Windows containers');
      }
      if (command !== 'create' && command !== 'update') continue;
      const used = [...compared[command], ...NOT_COMPARED[command]].map(
        (word) => word.split('=')[0],
      );
      t.same(
        theirs.filter((flag) => !flag.split(', ').some((name) => used.includes(name))),
        [],
      );
    }
  }
});

test('`service update --help` shows no defaults of `service create`', async (t) => {
  const defaultsOf = async (command: string) =>
    (await weft(undefined, ['service', command, '--help'])).stdout.match(/default:\s+\w+/g);
  t.ok((await defaultsOf('create'))?.includes('default: SIGTERM'));
  t.match(await defaultsOf('update'), { length: 1, 0: /until/ }, 'only --wait-timeout has one');
});
