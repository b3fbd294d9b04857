import type { Option } from 'commander';
import { copyOf } from '../common/flags.ts';

/**
 * Headings in the help of `service create` and `service update`, with their flags in order. A name
 * also stands for its forms with `-add`, `-rm` and `no-`.
 */
const SUBJECTS: Readonly<Record<string, string>> = {
  'Options:': 'name label rollback continue force detach quiet wait-timeout wait-canary',
  'Replicas and scaling:': 'mode replicas max-concurrent target-connections scale-down-delay',
  'Image and command:':
    'image resolve-image with-registry-auth runtime entrypoint args env env-file user group workdir',
  'Networks and ports:': 'network publish address http endpoint-mode',
  'Names and DNS:': 'hostname host dns dns-search dns-option',
  'Traffic rules:': 'allow-from deny-from trial trial-enforce trial-discard',
  'Load balancing:':
    'balance client-timeout prefer weight slow-start outlier-detection hold proxy-delay',
  'Placement:': 'constraint placement-pref replicas-max-per-node rebalance',
  'Files and volumes:': 'mount secret config read-only',
  'Resources:': `limit-cpu limit-memory limit-pids reserve-cpu reserve-memory memory-swap
    memory-swappiness oom-score-adj generic-resource ulimit`,
  'Health checks:': `health-cmd health-interval health-timeout health-retries health-start-period
    health-start-interval healthcheck`,
  'Stops and restarts:': `stop-signal stop-grace-period restart-condition restart-delay
    restart-max-attempts restart-window`,
  'Updates:': `update-parallelism update-delay update-monitor update-max-failure-ratio
    update-failure-action update-order canary canary-time`,
  'Rollbacks:': `rollback-parallelism rollback-delay rollback-monitor rollback-max-failure-ratio
    rollback-failure-action rollback-order`,
  'Container settings:': 'container-label init tty cap cap-drop sysctl log-driver log-opt',
  'Host options:': 'privileged device gpus security-opt shm-size',
};

/** Returns copies of a service's flags under their headings. Flags without a subject come last. */
export function bySubject(flags: readonly Option[]): Option[] {
  const stems = Map.groupBy(flags, (flag) => flag.name().replace(/^no-|-(?:add|rm)$/g, ''));
  const grouped = Object.entries(SUBJECTS).flatMap(([heading, names]) =>
    names.split(/\s+/).flatMap((name) => {
      const found = stems.get(name) ?? [];
      stems.delete(name);
      return found.map((flag) => copyOf(flag).helpGroup(heading));
    }),
  );
  return [...grouped, ...[...stems.values()].flat()];
}
