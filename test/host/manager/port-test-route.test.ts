import { type Test, test } from 'tap';
import { portTestApi } from '../../../src/host/manager/port-test-route.ts';
import { HttpError } from '../../../src/io/http/http-client.ts';
import { ProbeListener, ProbeSender, probedPortName } from '../../../src/io/port-probes.ts';
import { systemLog } from '../../../src/io/system.ts';
import { type JoiningHost, runPortTest } from '../../../src/node/session/port-test.ts';
import { type Blockage, blockedPorts } from '../../../src/node/session/port-test-failure.ts';
import type { PortTestPlan, ProbedPort } from '../../../src/protocol/session-protocol.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';
import { reservePort } from '../../support/unique.ts';

const log = systemLog('silent');
const NONCE = 'a'.repeat(32);
const LOOPBACK = '127.0.0.1';
const ALL = ['2377/tcp', '7946/tcp', '7946/udp', '4789/udp'];

/** Starts a manager that only records its probes. */
async function startManager(t: Test) {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const { id: nodeId } = await FakeAgent.join(lab, 'boss', 'manager');
  const { state } = lab.manager;
  const { advertiseAddress: own } = state.find('nodes', nodeId)!;
  const sent: string[] = [];
  const send = async (to: string, ports: readonly ProbedPort[], _: string, from?: string) => {
    sent.push(...ports.map((port) => `${from} > ${to} ${probedPortName(port)}`));
  };
  const ask = async (from: string, fields: object = {}) => {
    const body = JSON.stringify({
      token: lab.manager.joinTokens().worker,
      localAddress: '192.168.70.3',
      advertiseAddress: '203.0.113.12',
      gossipPort: 7946,
      managerPort: 2377,
      probe: { nonce: NONCE, missing: ALL },
      ...fields,
    });
    const init = { method: 'POST', body };
    const request = new Request('https://manager/weft/v1/way-back', init);
    const response = await portTestApi({ log, nodeId, sender: { send } }).fetch(request, {
      view: state,
      from,
    });
    return { status: response.status, ...((await response.json()) as object) };
  };
  return { lab, own, sent, ask };
}

test('a manager probes the missing ports of the role, from its own address', async (t) => {
  const { lab, own, sent, ask } = await startManager(t);
  const plan = await ask('::ffff:203.0.113.10', { probe: undefined });
  t.match(plan, { status: 200, source: '203.0.113.10', address: '203.0.113.12' });
  t.same(sent, [], 'the first request only names the ports');
  await ask('203.0.113.12');
  t.same(
    sent.splice(0),
    ALL.slice(1).map((port) => `${own} > 203.0.113.12 ${port}`),
  );
  const probe = { nonce: NONCE, missing: ['2377/tcp', '22/tcp'] };
  await ask('192.168.70.3', { token: lab.manager.joinTokens().manager, probe });
  t.same(sent, [`${own} > 192.168.70.3 2377/tcp`], 'a host of the same site has its local address');
});

test('a manager sends no probe for a bad request', async (t) => {
  const { sent, ask } = await startManager(t);
  for (const [fields, status, message] of [
    [{ token: 'x' }, 401, /invalid join token/],
    [{ advertiseAddress: 'host.example' }, 400, /Invalid advertiseAddress/],
    [{ advertiseAddress: LOOPBACK }, 400, /the loopback address/],
    [{ advertiseAddress: '233.252.0.1' }, 400, /one of the multicast addresses/],
    [{ advertiseAddress: '2001:db8::1' }, 400, /addresses of one family/],
    [{ probe: { nonce: 'hello', missing: ALL } }, 400, /nonce: expected 32 hexadecimal/],
    [{ probe: { nonce: NONCE, missing: [...ALL, ...ALL] } }, 400, /expected 4 ports at most/],
  ] as const) {
    t.match(await ask('203.0.113.12', fields), { status, message });
  }
  t.same(sent, []);
});

/** Reserves a TCP and a UDP port with the same number. */
async function reservePorts(): Promise<[ProbedPort, ProbedPort]> {
  const port = await reservePort();
  return [
    { port, protocol: 'tcp' },
    { port, protocol: 'udp' },
  ];
}

test('a probe counts only with the nonce of the listener', async (t) => {
  const [tcp, udp] = await reservePorts();
  const [listener, sender] = [new ProbeListener(NONCE), new ProbeSender()];
  t.teardown(() => Promise.all([listener.close(), sender.close()]));
  for (const port of [tcp, udp]) await listener.listen(LOOPBACK, port);
  await sender.send(LOOPBACK, [tcp, udp], 'b'.repeat(32));
  await listener.wait(50);
  t.same(listener.missing, [tcp, udp]);
  await sender.send(LOOPBACK, [tcp, udp], NONCE, LOOPBACK);
  await listener.wait(60_000);
  t.same(listener.missing, []);
});

const JOIN = { advertiseAddress: LOOPBACK } as JoiningHost;

test('a host behind NAT must connect from its advertised address', async (t) => {
  const join = { ...JOIN, localAddress: '192.168.70.2' };
  const from = (source: string) => {
    const plan: PortTestPlan = { source, address: '203.0.113.21', ports: [] };
    return { manager: LOOPBACK, portTest: async () => plan };
  };
  await t.resolves(runPortTest(from('203.0.113.21'), join, log));
  await t.resolves(runPortTest(from('203.0.113.20'), JOIN, log), 'a host without NAT need not');
  await t.rejects(
    runPortTest(from('203.0.113.20'), join, log),
    /saw this host as 203\.0\.113\.20, expected its advertised address 203\.0\.113\.21/,
  );
});

test('a host asks again for a lost probe, and skips a port that is in use', async (t) => {
  const [[tcp, udp], [taken]] = [await reservePorts(), await reservePorts()];
  const [holder, sender] = [new ProbeListener(NONCE), new ProbeSender()];
  t.teardown(() => Promise.all([holder.close(), sender.close()]));
  await holder.listen(LOOPBACK, taken);
  const asked: (readonly string[])[] = [];
  const plan: PortTestPlan = { source: LOOPBACK, address: LOOPBACK, ports: [taken, tcp, udp] };
  const portTest = async ({ probe }: { probe?: { nonce: string; missing: readonly string[] } }) => {
    if (probe === undefined) return plan;
    asked.push(probe.missing);
    await sender.send(LOOPBACK, asked.length === 1 ? [tcp] : [udp], probe.nonce);
    return plan;
  };
  await runPortTest({ manager: LOOPBACK, portTest }, JOIN, log);
  t.same(asked[0], [tcp, udp].map(probedPortName));
  t.ok(asked[1]?.includes(probedPortName(udp)));
  for (const port of [tcp, udp]) await t.resolves(holder.listen(LOOPBACK, port), 'it is free');
});

test('a host joins an older manager untested, but not one that fails', async (t) => {
  const answering = (status: number) => ({
    manager: LOOPBACK,
    portTest: () => Promise.reject(new HttpError({ code: 'STATUS', status }, 'no')),
  });
  await t.resolves(runPortTest(answering(404), JOIN, log));
  await t.rejects(runPortTest(answering(503), JOIN, log));
});

test('a refusal names the flags or the ports', async (t) => {
  const blocked = (fields: Partial<Blockage>) =>
    blockedPorts({
      manager: '203.0.113.21:2377',
      join: { token: 'SECRET', managerPort: 2377, availability: 'active' },
      source: '203.0.113.11',
      address: '192.168.70.2',
      local: '192.168.70.2',
      ports: ALL,
      isTotal: true,
      ...fields,
    });
  const flagsOf = (fields: Partial<Blockage>) =>
    /weft join --token SECRET (.*) 203\.0\.113\.21:2377$/m.exec(blocked(fields).message)?.[1];
  const advertise = '--advertise-addr 203.0.113.11';
  t.equal(flagsOf({}), `${advertise} --listen-addr 192.168.70.2`);
  t.equal(flagsOf({ local: '203.0.113.11' }), advertise, 'a second interface');
  t.equal(
    flagsOf({ join: { token: 'SECRET', managerPort: 2378, availability: 'drain' } }),
    `${advertise} --listen-addr 192.168.70.2:2378 --availability drain`,
  );
  for (const fields of [{ isTotal: false }, { address: '203.0.113.11' }, { source: '2001:db8::1' }])
    t.match(blocked(fields).message, /Open these ports/);
  t.match(
    blocked({}).forSettings,
    '"advertise-addr: 203.0.113.11" and "listen-addr: 192.168.70.2"',
  );
  t.notMatch(blocked({}).forSettings, 'SECRET');
});
