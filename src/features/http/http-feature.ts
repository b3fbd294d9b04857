import type { Feature } from '../../node/feature.ts';
import { LocalProxies } from './local-proxies.ts';

/** Routing by host name. HAProxy carries the requests, and the agent only tells it where to. */
export const HTTP: Feature<LocalProxies> = {
  name: 'HTTP routes',
  create(node, scope) {
    const proxies = new LocalProxies(node, scope);
    const wake = (): void => proxies.wake();
    return {
      api: proxies,
      define: ({ services }) => proxies.define(services),
      published: wake,
      viewChanged: wake,
      taskChanged: wake,
      delayStart: (task) => proxies.untilLoaded(task),
      problems: () => proxies.problems,
    };
  },
};
