import { isSameJson } from '../../../core/json-values.ts';
import type { Feature } from '../../../node/feature.ts';
import {
  conditionEffect,
  conditionWarning,
  type OwnCondition,
} from '../../../protocol/node-conditions.ts';
import { CONTAINERS } from '../../containers/node/containers-feature.ts';
import { watchDisk } from './disk-watch.ts';
import { watchEngine, watchEngineDisk } from './engine-conditions.ts';

/** Reports the faults of this node's disk and engine. The leader judges the clock. */
export const CONDITIONS: Feature<undefined> = {
  name: 'conditions',
  create(node, scope) {
    /** Conditions by their source. BOUNDED by the watches below. */
    const found = new Map<string, OwnCondition>();
    const all = (): OwnCondition[] => [...found.values()];
    const reporter = (source: string) => (condition: OwnCondition | undefined) => {
      const before = found.get(source);
      if (isSameJson(condition, before)) return;
      if (condition === undefined) {
        found.delete(source);
        scope.log.info({ kind: before?.kind }, 'a condition of this node has ended');
      } else {
        found.set(source, condition);
        scope.log.warn({ ...condition }, 'this node is sick');
      }
      node.session.descriptionChanged();
    };
    return {
      api: undefined,
      start() {
        watchDisk(scope, node.deps.io.disk.probe(node.options.stateDir), reporter('disk'));
        watchEngine(scope, node, reporter('engine'));
        const docker = node.features.use(CONTAINERS);
        if (docker !== undefined) watchEngineDisk(scope, docker.disk, reporter('engine-disk'));
      },
      describe: (own) => (found.size === 0 ? own : { ...own, conditions: all() }),
      status() {
        const hangs = all().flatMap(({ isHung, reason }) => (isHung ? reason : []));
        return hangs.length === 0 ? {} : { hangs };
      },
      problems: () => all().map((one) => conditionWarning(node.options.description.hostname, one)),
      check: async () =>
        all().map((one) => ({
          severity: 'fault',
          code: `sick-${one.kind}`,
          text: `${one.reason}, so the node ${conditionEffect(one)}`,
        })),
    };
  },
};
