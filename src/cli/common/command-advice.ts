import { nearestName } from '../../core/nearest-name.ts';

/** Commands of weft to suggest for those known from Docker, Swarm or systemd. */
const SUGGESTIONS: Readonly<Record<string, string>> = {
  backup: 'store backup',
  compose: 'stack deploy',
  create: 'service create',
  demote: 'node demote',
  deploy: 'stack deploy',
  exec: 'service exec',
  info: 'status',
  inspect: 'service inspect',
  list: 'service ls',
  logs: 'service logs',
  ls: 'service ls',
  nodes: 'node ls',
  promote: 'node promote',
  ps: 'service ps',
  restart: 'service update --force',
  restore: 'init --restore',
  rm: 'service rm',
  rollback: 'service rollback',
  run: 'service create',
  scale: 'service scale',
  services: 'service ls',
  start: 'agent',
  swarm: 'init',
  tasks: 'service ps',
  token: 'join-token',
};

/** Commands of Docker that act on a container, which only the engine of its node knows. */
const CONTAINER_COMMANDS: readonly string[] =
  'attach commit container cp diff export kill pause port rename stats stop top unpause wait'.split(
    ' ',
  );
/** Other commands of Docker that weft leaves to the engine. */
const ENGINE_COMMANDS: readonly string[] =
  'build history image images load login logout pull push rmi save search system tag'.split(' ');

/** Length up to which a word with two typos is more likely another word. */
const SHORT_WORD_MAX = 6;

/**
 * Returns the end of the error for an unknown command, which may be empty.
 *
 * @param parent - Name of the command that lacks the subcommand `name`.
 * @param known - Names of its subcommands.
 */
export function adviceForCommand(name: string, parent: string, known: readonly string[]): string {
  const isTop = parent === 'weft';
  if (isTop && Object.hasOwn(SUGGESTIONS, name)) return `, did you mean ${SUGGESTIONS[name]}?`;
  if (isTop && ENGINE_COMMANDS.includes(name)) return `: use "docker ${name}"`;
  if ((isTop || parent === 'service') && CONTAINER_COMMANDS.includes(name)) {
    return `: use "docker ${name}" on the task's node, which "weft service ps" shows`;
  }
  const nearest = nearestName(name, known, name.length > SHORT_WORD_MAX ? 2 : 1);
  return nearest === undefined ? '' : `, did you mean ${nearest}?`;
}
