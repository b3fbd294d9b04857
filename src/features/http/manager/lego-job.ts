// One run of lego 4 as an ordinary job with one secret.

import type { ContentRecord } from '../../../manager/state/records.ts';
import type { ServiceSpec } from '../../../protocol/docker/service-spec.ts';
import { DNS_SETTINGS, LEGO_IMAGE } from '../../../protocol/options/dns-settings.ts';
import { RUNTIME_LABEL, runtimeOf } from '../../../protocol/options/runtimes.ts';
import type { AcmeSession } from '../../../protocol/pki/acme.ts';

/** Exit code of a job whose lego has run, but has obtained nothing. */
export const LEGO_FAILED = 70;

/** ID of a user and group without a name. The proxy's user could read the variables of its like. */
const USER_ID = '65533';
const INPUT_FILE = '/run/secrets/lego';
/** Working folder, which is in memory and ends with the task. */
const FOLDER = '/dev/shm';
/** lego demands a contact, but for a registered account it only names files after it. */
const ACCOUNT = 'weft';
/** Length below which a value is a number or a word that lego's own text also has. */
const MASKED_CHARS_MIN = 6;

/**
 * Script that reads the lines of {@link legoInput}, runs lego, and prints the chain. Its arguments
 * are the name of the chain's file, and lego's flags.
 *
 * The official image has `/lego`. Newer releases sleep through a rate limit, which the leader must
 * learn of at once.
 */
const SCRIPT = `cd ${FOLDER} || exit
export HOME=${FOLDER}
chain=certificates/$1
shift
lego=$(PATH=$PATH:/ command -v lego) || { echo 'the program lego is not installed' >&2; exit 1; }
"$lego" --help | grep -q -e --csr || { echo "$lego is not lego 4" >&2; exit 1; }
set -- "$lego" "$@" run
{
  while IFS= read -r line; do
    name=\${line%%=*} value=$(printf %b "\${line#*=}")
    case $name in
      ./*) mkdir -p "\${name%/*}" && printf '%s\\n' "$value" >"$name" ;;
      *) export "$name=$value" ;;
    esac
  done
  "$@" &
  echo $! >pid
  wait
} 2>&1 | while IFS= read -r line; do
  printf '%s\\n' "$line" | sed -f mask.sed >&2
  case $line in *' retry: '*:rateLimited*) kill "$(cat pid)" ;; esac
done
cat "$chain" 2>/dev/null || exit ${LEGO_FAILED}`;

const CONTAINER_COMMAND = ['sh', '-c', `exec <${INPUT_FILE}\n${SCRIPT}`, 'sh'];
/**
 * A process task reaches only its networks. So its child enters the network and the files of the
 * task's supervisor, which are the host's, before it gives up root. The first shell must stay in
 * the task's namespaces, where the agent expects it.
 */
const PROCESS_COMMAND = [
  ...['sh', '-c', `nsenter --target $PPID --net --mount "$@" <${INPUT_FILE}; exit`, 'sh'],
  ...['unshare', '--mount', 'sh', '-c', `mount -t tmpfs lego ${FOLDER} && exec "$@"`, 'sh'],
  ...['setpriv', `--reuid=${USER_ID}`, `--regid=${USER_ID}`, '--clear-groups', '--no-new-privs'],
  ...['sh', '-c', SCRIPT, 'sh'],
];

export interface LegoOrder {
  readonly host: string;
  /** Account, with its key in the form of SEC 1, because lego 4.9 reads no PKCS #8. */
  readonly session: AcmeSession;
  /** Certificate request in PEM. */
  readonly request: string;
  readonly variables: ReadonlyMap<string, string>;
}

/** Returns the job's secret: lines `./FILE=TEXT` and `NAME=VALUE`, escaped for `printf %b`. */
export function legoInput({ host, session, request, variables }: LegoOrder): string {
  const { directory, roots, key, url } = session;
  const account = `./accounts/${new URL(directory).host.replaceAll(':', '_')}/${ACCOUNT}`;
  const registration = { uri: url, body: { status: 'valid' } };
  const entries: (readonly [string, string])[] = [
    ['./mask.sed', maskScript(host, variables)],
    ['./request.pem', request],
    ['./roots.pem', roots ?? ''],
    [`${account}/account.json`, JSON.stringify({ email: ACCOUNT, registration })],
    [`${account}/keys/${ACCOUNT}.key`, key],
    ...variables,
  ];
  if (roots !== undefined) entries.push(['LEGO_CA_CERTIFICATES', 'roots.pem']);
  return entries
    .map(([name, text]) => `${name}=${text.replaceAll('\\', '\\\\').replaceAll('\n', '\\n')}\n`)
    .join('');
}

/** Returns a script for sed that replaces values by their names. Providers quote tokens in URLs. */
function maskScript(host: string, variables: LegoOrder['variables']): string {
  const rules = [...variables].flatMap(([name, value]) =>
    [...new Set([...value.split('\n'), encodeURIComponent(value)])]
      .filter((text) => text.length >= MASKED_CHARS_MIN && !host.includes(text))
      .map((text) => ({ name, text })),
  );
  return rules
    .sort((a, b) => b.text.length - a.text.length)
    .map(({ name, text }) => `s/${text.replaceAll(/[\\/.*[^$]/g, '\\$&')}/<${name}>/g`)
    .join('\n');
}

/** Returns the job for a secret of {@link legoInput}, with that secret's name and labels. */
export function legoJob(
  { Labels: settings = {}, TaskTemplate: { Placement } }: ServiceSpec,
  { host, session }: LegoOrder,
  { id: SecretID, spec: { Name, Labels } }: ContentRecord,
): ServiceSpec {
  const { DnsProvider, DnsResolvers, DnsImage } = DNS_SETTINGS;
  const resolvers = DnsResolvers.parse(settings[DnsResolvers.label] ?? '') ?? [];
  const Args = [
    `${host.replace('*', '_')}.crt`,
    ...['--path=.', '--csr=request.pem', `--server=${new URL(session.directory).href}`],
    // A CA with external accounts makes lego demand --eab, which only a registration uses.
    ...[`--email=${ACCOUNT}`, '--eab', `--dns=${settings[DnsProvider.label]}`],
    ...resolvers.map((resolver) => `--dns.resolvers=${resolver}`),
  ];
  const runtime = runtimeOf(settings);
  const program =
    runtime === 'process'
      ? { Command: PROCESS_COMMAND }
      : {
          Command: CONTAINER_COMMAND,
          Image: settings[DnsImage.label] ?? LEGO_IMAGE,
          User: `${USER_ID}:${USER_ID}`,
        };
  const File = { Name: INPUT_FILE, UID: USER_ID, GID: USER_ID, Mode: 0o400 };
  const Secrets = [{ SecretID, SecretName: Name, File }];
  return {
    Name,
    Labels: { ...Labels, [RUNTIME_LABEL]: runtime },
    Mode: { ReplicatedJob: {} },
    TaskTemplate: {
      // The first process of a container ignores SIGTERM, and lego does not tidy up at it.
      ContainerSpec: { ...program, Args, Secrets, StopSignal: 'SIGKILL' },
      // Only the proxy's nodes may hold keys.
      Placement: { Constraints: Placement?.Constraints ?? [] },
      RestartPolicy: { Condition: 'none' },
      // The log carries the result, and an engine's default driver may keep none.
      LogDriver: { Name: 'json-file' },
    },
  };
}
