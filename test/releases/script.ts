// An operator's script. Its results are the part of a surface that names and types do not show:
//
//     script rollback: update exits 1
//     script stack: deploy prints verify: Service converged
//     script job: ps lists Complete | Failed
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Cluster } from '../support/lab/cluster.ts';
import { probing } from '../support/lab/inline-cli.ts';
import type { Output } from '../support/lab/lab.ts';
import { FIRST_RELEASE, SITE_RELEASES } from './release.ts';

/** Function that picks from a command's output what a script would parse. */
type Reader = (stdout: string) => readonly string[];

/** Name, command line and reader. `NAME` stands for a name that only this section and run use. */
type Step = readonly [name: string, line: string, read?: Reader];

/** Pattern of the lines of a wait that depend on the moment of a poll. */
const PASSING = /\b(\d+) out of (?!\1 )|rollback: |rolling back|Waiting|^(NAME\w*\.)?\d+: /;

/** Reads the output of a change, as `grep -x`, `grep -c` and `tail -1` do. */
const results: Reader = (stdout) => {
  const lines = stdout.split('\n').filter((line) => line !== '' && !PASSING.test(line));
  const verdicts = lines.filter((line) => line === 'verify: Service converged');
  return [
    ...lines.map((line) => `prints ${line}`),
    ...(verdicts.length > 1 ? [`prints ${verdicts.length} verdicts`] : []),
    `ends with ${lines.at(-1)}`,
  ];
};

/** Returns a reader of all matches, for which a further row is a difference too. */
function rows(pattern = /^.+$/gm): Reader {
  return (stdout) => [`lists ${stdout.match(pattern)?.sort().join(' | ') ?? 'nothing'}`];
}

/** Returns a reader of some fields of `--format json`. It omits ages. */
function fields(...names: string[]): Reader {
  const pick = (row: string) => names.map((name) => JSON.parse(row)[name]).join();
  return (stdout) => rows()(stdout.replaceAll(/^.+$/gm, pick).replaceAll(/ .* ago$/gm, ''));
}

const HEADER = rows(/^.+/g);
const CREATE = 'service create --runtime process --name NAME';
const IDLE = 'service create --runtime process --detach --replicas 0';
const REPLICAS = 'service ls --filter name=NAME --format json';
const DEPLOY = 'stack deploy --compose-file FOLDER/stack.yml NAME';
const STACK = {
  'x-weft-runtime': 'process',
  services: { a: { command: 'sleep infinity' }, b: { command: 'sleep infinity' } },
};

/** Sections that every release can run. Sections run at the same time, and their steps in turn. */
const SECTIONS: Readonly<Record<string, readonly Step[]>> = {
  service: [
    ['create', `${CREATE} --update-monitor 1s --rollback-monitor 1s sleep infinity`, results],
    ['create again', `${CREATE} sleep infinity`],
    ['update', 'service update --env-add A=b NAME', results],
    ['rollback', 'service rollback NAME', rows(/^verify: Service.*/gm)],
    ['scale', 'service scale NAME=2', results],
    ['ls', REPLICAS, fields('Replicas')],
    ['ps', 'service ps --filter desired-state=running --format json NAME', fields('Name')],
    ['rm', 'service rm NAME', rows()],
    ['rm again', 'service rm NAME'],
    ['inspect', 'service inspect NAME'],
  ],
  rollback: [
    ['create', `${CREATE} --update-failure-action rollback --rollback-monitor 1s sleep infinity`],
    [
      'update',
      'service update --update-monitor 1m --args nonsense NAME',
      (stdout) => results(stdout).filter((line) => line.includes('verify: ')),
    ],
  ],
  pause: [
    ['create', `${CREATE} sleep infinity`],
    ['update', 'service update --update-monitor 1m --args nonsense NAME'],
    ['rm', 'service rm NAME'],
  ],
  job: [
    ['fail', `${CREATE} --mode replicated-job --restart-condition none -e CODE=3 sh FOLDER/job.sh`],
    ['ls failed', REPLICAS, fields('Replicas')],
    ['succeed', 'service update --env-add CODE=0 NAME', results],
    ['ls', REPLICAS, fields('Replicas')],
    ['ps', 'service ps --format json NAME', fields('CurrentState')],
    ['logs', 'service logs --raw NAME', rows()],
  ],
  stack: [
    ['deploy', DEPLOY, results],
    ['deploy again', DEPLOY, results],
    ['services', 'stack services --format json NAME', fields('Name', 'Replicas')],
    ['scale', 'service scale NAME_a=2 NAME_b=2', results],
    ['rm', 'stack rm NAME', results],
  ],
  tables: [
    ...['node ls', 'network ls', 'service ls', 'service ps web', 'secret ls', 'stack ls'].map(
      (line): Step => [line, line, HEADER],
    ),
    ['nodes', 'node ls --format json', fields('Hostname', 'Status', 'ManagerStatus')],
    ['status', 'status', rows(/(?<=^Members\n(?:.+\n)+)\S+/gm)],
  ],
  input: [
    ['own label', `${IDLE} --label allow-from=office true`],
    ['own container label', `${IDLE} --container-label deny_from=guests true`],
    ['own network label', 'network create --label deny-by-default=yes NAME'],
    ['misspelled label', `${IDLE} --label weft_allow_from=office true`],
    ['subnet', 'network create --subnet 10.79.0.0/16 NAME-wide'],
    ['unknown flag', 'service ls --nonsense'],
  ],
};

const RULES: readonly Step[] = [
  ['list', `${IDLE} --allow-from web:5432,outside true`],
  ['empty allow list', `${IDLE} --allow-from= true`],
  ['empty deny list', `${IDLE} --deny-from= true`],
  ['bare port', `${IDLE} --allow-from web:5432,9100 true`],
];

const SITE: readonly Step[] = [
  ['route', `${IDLE} --name NAME --http NAME.test:80 true`],
  ['taken route', `${IDLE} --http NAME.test:80 true`],
  ['http ls', 'http ls', rows(/^(?:ROUTE|NAME).*\S/gm)],
  ['volume ls', 'volume ls', HEADER],
  ['create', `${CREATE}-job --detach --replicas 0 -e CODE=3 true`],
  ['run', 'service run NAME-job sh FOLDER/job.sh', rows()],
];

/**
 * Runs the script of a release in the cluster of `startSample`, and returns its results.
 *
 * @param run - Word that sets the names of this run apart from others in the cluster.
 */
export async function runScript(
  { lab, manager }: Cluster,
  release: string,
  run: string,
): Promise<string[]> {
  writeFileSync(join(lab.folder, 'stack.yml'), JSON.stringify(STACK));
  writeFileSync(join(lab.folder, 'job.sh'), 'echo "code $CODE"; exit "$CODE"');
  const sections = Object.entries({
    ...SECTIONS,
    ...(release !== FIRST_RELEASE && { rules: RULES }),
    ...(SITE_RELEASES.includes(release) && { site: SITE }),
  });
  const runSection = async ([section, steps]: (typeof sections)[number]) => {
    const name = `${run}-${section}`;
    const lines: string[] = [];
    for (const [step, line, read] of steps) {
      const words = line.replaceAll('NAME', name).split(' ');
      const { code = 0, stdout }: Output & { readonly code?: number } = await manager
        .weft(...words.map((word) => word.replace('FOLDER', lab.folder)))
        .catch((error) => error);
      const text = stdout
        .replaceAll(name, 'NAME')
        .replaceAll(/\b[a-z\d]{25}\b/g, 'ID')
        .replaceAll(/ {2,}/g, '  ');
      const found = [`exits ${code}`, ...(read?.(text) ?? [])];
      lines.push(...found.map((result) => `script ${section}: ${step} ${result}`));
    }
    return lines;
  };
  // As probes, the queries need no process of their own.
  return (await probing.run(true, () => Promise.all(sections.map(runSection)))).flat();
}
