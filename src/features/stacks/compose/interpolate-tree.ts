import { InterpolationError, interpolate, type Lookup } from './interpolation.ts';
import { PathTable } from './path-pattern.ts';
import { type Problem, StackError } from './stack-error.ts';
import { type MapNode, map, type ScalarNode, type TreeNode, type TreePath } from './tree.ts';

/** Names of secret variables, such as `DB_PASS` and `APIKEY_PROD`, but not `VALKEY_VERSION`. */
const SECRET_NAME =
  /secret|token|credential|passw|(^|_)(pass|pwd?|key)_|(pass|phrase|pwd?|key)s?\d*($|_(?!tag$|version$|image$))/i;

type Cast = (text: string) => number | boolean | undefined;

const toInteger: Cast = (text) => {
  const value = /^[-+]?\d+$/.test(text) ? Number(text) : Number.NaN;
  return Number.isSafeInteger(value) ? value : undefined;
};
const toNumber: Cast = (text) =>
  /^[-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d+)?$/i.test(text) ? Number(text) : undefined;
const toFlag: Cast = (text) => FLAGS.get(text.toLowerCase());

/** Boolean literals of YAML 1.1 and 1.2. */
const FLAGS: ReadonlyMap<string, boolean> = new Map([
  ...['true', 'y', 'yes', 'on'].map((text) => [text, true] as const),
  ...['false', 'n', 'no', 'off'].map((text) => [text, false] as const),
]);

/**
 * Compose fields that are converted to numbers or booleans after variable interpolation, which
 * yields only strings (compose-go `loader/interpolate.go`). Schema validation reports a string that
 * cannot be converted.
 */
const CASTS = new PathTable<Cast>([
  ...[
    ...['cpu_count', 'cpu_period', 'cpu_quota', 'cpu_rt_period', 'cpu_rt_runtime', 'cpu_shares'],
    ...[
      'deploy.replicas',
      'deploy.update_config.parallelism',
      'deploy.rollback_config.parallelism',
    ],
    ...['deploy.restart_policy.max_attempts', 'deploy.placement.max_replicas_per_node'],
    ...['deploy.resources.limits.pids', 'healthcheck.retries', 'oom_score_adj', 'pids_limit'],
    ...['ports.[].target', 'scale', 'ulimits.*', 'ulimits.*.hard', 'ulimits.*.soft'],
  ].map((path) => [`services.*.${path}`, toInteger] as const),
  ...[
    ...['cpu_percent', 'deploy.update_config.max_failure_ratio'],
    'deploy.rollback_config.max_failure_ratio',
  ].map((path) => [`services.*.${path}`, toNumber] as const),
  ...[
    ...['init', 'depends_on.*.required', 'depends_on.*.restart', 'env_file.[].required'],
    ...['healthcheck.disable', 'oom_kill_disable', 'privileged', 'read_only', 'stdin_open', 'tty'],
    ...['use_api_socket', 'volumes.[].read_only', 'volumes.[].volume.nocopy'],
    'volumes.[].bind.create_host_path',
  ].map((path) => [`services.*.${path}`, toFlag] as const),
  ...['external', 'internal', 'attachable', 'enable_ipv4', 'enable_ipv6'].map(
    (key) => [`networks.*.${key}`, toFlag] as const,
  ),
  ...['volumes', 'secrets', 'configs'].map((key) => [`${key}.*.external`, toFlag] as const),
]);

/**
 * Substitutes variables in all string values of a Compose file, but not in mapping keys. Converts
 * the results where the schema expects numbers or booleans.
 *
 * @param warn - Receives a warning for each unset variable.
 * @throws {StackError} if a string cannot be interpolated; the error lists every such string
 */
export function interpolateTree(
  root: MapNode,
  lookup: Lookup,
  warn: (problem: Problem) => void,
): MapNode {
  const problems: Problem[] = [];
  const visit = (node: TreeNode, path: TreePath): TreeNode => {
    if (node.kind === 'map') return visitMap(node, path);
    if (node.kind === 'list') {
      return { ...node, items: node.items.map((item, index) => visit(item, [...path, index])) };
    }
    return typeof node.value === 'string' ? visitText(node, node.value, path) : node;
  };
  const visitMap = (node: MapNode, path: TreePath): MapNode => {
    const entries = [...node.entries].map(
      ([key, value]) => [key, visit(value, [...path, key])] as const,
    );
    return { ...map(entries, node.place), ...(node.tag === undefined ? {} : { tag: node.tag }) };
  };
  const visitText = (node: ScalarNode, text: string, path: TreePath): ScalarNode => {
    let marked = node;
    const marking: Lookup = (name) => {
      if (SECRET_NAME.test(name)) marked = { ...node, hasSecret: true };
      return lookup(name);
    };
    try {
      const value = interpolate(text, marking, {
        unset: (name) => {
          warn({
            place: node.place,
            path,
            message: `the variable ${name} is not set: it is empty`,
          });
          return '';
        },
      });
      return { ...marked, value: CASTS.find(path)?.(value) ?? value };
    } catch (error) {
      if (!(error instanceof InterpolationError)) throw error;
      problems.push({ place: node.place, path, message: error.message });
      return node;
    }
  };
  const result = visitMap(root, []);
  if (problems.length > 0) throw new StackError(problems);
  return result;
}
