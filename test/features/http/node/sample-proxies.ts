import type { Test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { parseIp } from '../../../../src/core/net/ip.ts';
import { Scope } from '../../../../src/core/scope.ts';
import type { ProxySocket } from '../../../../src/features/http/node/proxy-socket.ts';
import type { Announced } from '../../../../src/node/gossip/endpoint-index.ts';
import { parseRoutes } from '../../../../src/protocol/options/http-routes.ts';
import type {
  ServiceAssignment,
  TaskAssignment,
} from '../../../../src/protocol/session-protocol.ts';
import { FakeTime } from '../../../support/manager/manager-lab.ts';

export const VIP = '10.0.9.2';
export const PROXY: ServiceAssignment = {
  id: 'proxy',
  name: 'weft-http',
  vips: [],
  ports: [],
  httpProxy: { usesAcme: false },
};

export function routed(
  name: string,
  routes: string,
  more: Partial<ServiceAssignment> = {},
): ServiceAssignment {
  return {
    id: name,
    name,
    vips: [],
    ports: [],
    http: { vip: VIP, routes: parseRoutes(routes) },
    ...more,
  };
}

/** Node whose proxies answer with functions of the test, on a fake clock. */
export class SampleNode {
  readonly time: FakeTime = new FakeTime();
  readonly scope: Scope = new Scope({
    clock: this.time,
    schedule: this.time.schedule,
    log: SILENT_LOG,
  });
  /** Answers of the started proxies, by task ID. */
  readonly sockets: Map<string, (command: string) => string | Promise<string>> = new Map();
  readonly draining: Set<string> = new Set();
  readonly endpoints: Announced[] = [];
  services: readonly ServiceAssignment[] = [];
  refusedHosts: string[] = [];
  readonly known: SampleNode = this;
  readonly view: SampleNode = this;
  readonly proxies: SampleNode = this;

  constructor(t: Test) {
    t.teardown(() => this.scope.close());
  }

  get started(): string[] {
    return [...this.sockets.keys()];
  }

  get service(): ServiceAssignment | undefined {
    return this.services.find(({ httpProxy }) => httpProxy);
  }

  task(id: string): TaskAssignment | undefined {
    const desiredState = this.draining.has(id) ? 'shutdown' : 'running';
    return this.sockets.has(id) ? ({ id, desiredState } as TaskAssignment) : undefined;
  }

  ofService(id: string): Announced[] {
    return this.endpoints.filter(({ record }) => record.serviceId === id);
  }

  announce(serviceId: string, taskId: string, address: string, more: object = {}): void {
    const record = { serviceId, taskId, address: parseIp(address), state: 'active', ...more };
    this.endpoints.push({ record } as Announced);
  }

  async forEach(work: (socket: ProxySocket, taskId: string) => Promise<void>): Promise<boolean> {
    await Promise.all(
      Array.from(this.sockets, ([taskId, answer]) =>
        work({ send: async (command: string) => await answer(command) } as ProxySocket, taskId),
      ),
    );
    return true;
  }
}
