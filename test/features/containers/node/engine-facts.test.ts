import { test } from 'tap';
import { EngineFacts } from '../../../../src/features/containers/node/docker-integration.ts';
import type { EngineInfo } from '../../../../src/io/docker/engine-objects.ts';
import type { EngineListener } from '../../../../src/io/docker/engine-watcher.ts';
import type { HostEngine } from '../../../../src/node/common/shared-deps.ts';
import type { NodeDescription } from '../../../../src/protocol/session-protocol.ts';

const NODE: NodeDescription = {
  hostname: 'host1',
  platform: { architecture: 'x86_64', os: 'linux' },
  resources: { nanoCpus: 1e9, memoryBytes: 1e9 },
  agentVersion: '0.1.0',
  labels: { disk: 'ssd' },
  runtimes: ['process'],
};
const INFO: EngineInfo = {
  id: 'engine1',
  version: '20.10.24',
  labels: { disk: 'hdd', rack: '7' },
  plugins: [{ type: 'Log', name: 'local' }],
};

test("a node's description includes its Docker engine only while the engine is reachable", async (t) => {
  let listener: EngineListener | undefined;
  const events: string[] = [];
  const engine = {
    client: { info: async () => INFO },
    watcher: {
      follow: (one: EngineListener) => {
        listener = one;
        return async () => void events.push('closed');
      },
    },
  } as unknown as HostEngine;
  const facts = new EngineFacts(engine, {
    onChanged: () => events.push('changed'),
    onConnected: async () => void events.push('connected'),
  });
  t.same(facts.describe(NODE), NODE, 'nothing is known yet');
  await listener?.connected();
  await listener?.connected();
  t.same(facts.describe(NODE), {
    ...NODE,
    runtimes: ['process', 'docker'],
    labels: { disk: 'ssd', rack: '7' },
    engine: { id: INFO.id, version: INFO.version, plugins: INFO.plugins },
  });
  listener?.disconnected?.(false);
  t.same(facts.describe(NODE), NODE);
  await facts.close();
  t.same(events, ['changed', 'connected', 'connected', 'changed', 'closed']);
});
