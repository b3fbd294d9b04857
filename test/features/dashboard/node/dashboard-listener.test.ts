import { existsSync, statSync, writeFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { readLines } from '../../../../src/core/json-lines.ts';
import type {
  DashboardHost,
  DashboardNode,
} from '../../../../src/features/dashboard/node/dashboard-host.ts';
import { DashboardListener } from '../../../../src/features/dashboard/node/dashboard-listener.ts';
import { SYSTEM_CLOCK, systemScope } from '../../../../src/io/system.ts';
import type { DashboardAccess } from '../../../../src/protocol/messages/host-messages.ts';
import { readAll } from './sample-reports.ts';

function hostWith(node?: DashboardNode): DashboardHost {
  const membership = { identity: undefined, node, manager: undefined };
  const names = { hostname: 'host1', version: '1' };
  return { clock: SYSTEM_CLOCK, log: SILENT_LOG, ...names, membership, status: () => ({}) };
}

async function listen(
  t: Test,
  stateDirectory: string,
  port = 0,
  host = hostWith(),
  scope = systemScope(SILENT_LOG),
) {
  const dashboardAddress = { host: '127.0.0.1', port };
  const listener = new DashboardListener(scope, host, { dashboardAddress, stateDirectory });
  t.teardown(() => scope.close());
  await listener.start();
  return listener;
}

function openState({ port, token }: DashboardAccess): Promise<Response> {
  const headers = { authorization: `Bearer ${token}` };
  return fetch(`http://127.0.0.1:${port}/api/state`, { headers });
}

test('the token is private, stable and replaceable', async (t) => {
  const folder = t.testdir();
  const file = `${folder}/dashboard.json`;
  const listener = await listen(t, folder);
  t.notOk(existsSync(file), 'an unused dashboard writes nothing');
  const [access, same] = await Promise.all([listener.access(false), listener.access(false)]);
  t.equal(same.token, access.token);
  t.equal(statSync(file).mode & 0o777, 0o600);
  t.equal((await (await listen(t, folder)).access(false)).token, access.token);
  t.equal((await openState({ ...access, token: 'x'.repeat(32) })).status, 401);

  const body = (await openState(access)).body as ReadableStream<Uint8Array>;
  const lines = readLines(body.getReader(), 10_000);
  t.match((await lines.next()).value, 'This host is in no cluster');
  const rotated = await listener.access(true);
  await t.resolves(readAll(lines), 'the open stream ends');
  t.equal((await openState(access)).status, 401);
  t.equal((await openState(rotated)).status, 200);

  writeFileSync(file, '{"token":""}');
  t.equal((await openState(rotated)).status, 401, 'a damaged file admits nobody');
  await t.rejects(listener.access(false), /weft dashboard --rotate/);
  t.equal((await openState(await listener.access(true))).status, 200);
});

test('gives out no token unless the agent holds the port', async (t) => {
  const folder = t.testdir();
  const off = new DashboardListener(systemScope(SILENT_LOG), hostWith(), {
    stateDirectory: folder,
  });
  await t.rejects(off.access(false), /--dashboard-addr none/);

  const scope = systemScope(SILENT_LOG);
  const first = await listen(t, folder, 0, hostWith(), scope);
  const { port } = await first.access(false);
  const second = await listen(t, folder, port);
  t.match(second.status, { problem: /another process uses it/ });
  await t.rejects(second.access(false), /another process uses it\. Free the port/);
  await scope.close();
  t.match(await second.access(false), { port });
  t.same(second.status, { address: `127.0.0.1:${port}` });
});

test('leaves the port to a service that publishes it', async (t) => {
  const services = [{ name: 'web', ports: [{ protocol: 'tcp', publishedPort: 9478 }] }];
  const node = { assignments: { services } } as unknown as DashboardNode;
  const { status } = await listen(t, t.testdir(), 9478, hostWith(node));
  t.match(status, { problem: 'the service web publishes the port' });
});
