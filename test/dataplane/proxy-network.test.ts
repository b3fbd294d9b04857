// Tests the HTTP proxy's network, whose VIPs lead into other networks, on three switches.
import { test } from 'tap';
import { GATEWAY_MAC, parseCidr, parseIpv4 } from '../../src/core/net/address.ts';
import { GROUP_MAX, GROUP_MIN, GROUP_PORTS } from '../../src/core/net/client-groups.ts';
import { PROTO_UDP, TCP_ACK, TCP_RST, TCP_SYN } from '../../src/core/net/packet.ts';
import type { MeshBalancing } from '../../src/routing-mesh/service-table.ts';
import { ethernetFrame } from './frames.ts';
import { type Place, SwitchedCluster } from './switched-cluster.ts';
import { refusing } from './test-tracking.ts';
import { BLUE, RED } from './world.ts';

const VIP = '240.0.2.200:80';
const GATEWAY = parseIpv4('240.0.2.1');
const SYN = { tcpFlags: TCP_SYN };
const ACK = { tcpFlags: TCP_ACK };
/** Networks of a backend: that of its service, or the proxy's for a service without one. */
const BACKEND_NETWORKS = { 'its own network': BLUE, "the proxy's network": RED };

function start() {
  const cluster = new SwitchedCluster(4);
  const setProxy = (proxy: { vipClientId?: string }): void => {
    const traits = { isIsolated: true, hasOutsideClients: true, ...proxy };
    const subnet = parseCidr('240.0.2.0/24');
    cluster.applyAll(() => [{ kind: 'setNetwork', vni: RED, subnet, gateway: GATEWAY, ...traits }]);
  };
  setProxy({ vipClientId: 'proxy' });
  const proxy = cluster.addTask(cluster.nodes[0]!, RED, 'proxy');
  const route = (tasks: readonly Place[], balancing: MeshBalancing = {}): void => {
    const backends = tasks.map(({ address: id }) => {
      const scope = id.startsWith('240.0.2.') ? RED : BLUE;
      return { id, address: parseIpv4(id), scope, weight: 1, state: 'active' as const };
    });
    const vip = parseIpv4('240.0.2.200');
    const service = { scope: RED, vip, gateway: GATEWAY, backends, balancing };
    cluster.applyAll(() => [{ kind: 'setService', service }]);
  };
  /** Sends a segment, and returns its receiver's port with the ends that the receiver sees. */
  const send = (sender: Place, port: number, to: string, extra: object = SYN): string => {
    const arrival = cluster.send(sender, { from: `${sender.address}:${port}`, to, ...extra });
    if (arrival === undefined) return 'dropped';
    return arrival.tcpFlags & TCP_RST ? 'reset' : `${arrival.portId} ${arrival.from}>${arrival.to}`;
  };
  return { cluster, proxy, route, send, setProxy };
}

for (const [where, vni] of Object.entries(BACKEND_NETWORKS)) {
  for (const [index, kind] of ['local', 'remote'].entries()) {
    test(`the proxy reaches a ${kind} backend on ${where}, as an outside client`, async (t) => {
      const { cluster, proxy, route, send } = start();
      const backend = cluster.addTask(cluster.nodes[index]!, vni, 'shop');
      const [client, server] = [`${proxy.address}:40000`, `${backend.address}:80`];
      route([backend]);
      const judged = new Set<string>();
      const record = refusing(1, ({ scope, isRouted, isFromHost }) => {
        judged.add([scope, isRouted, isFromHost].join());
        return false;
      });
      for (const { tracking } of cluster.nodes) tracking.setRules(record, cluster.nowMs);
      t.equal(send(proxy, 40_000, VIP), `${backend.portId} ${client}>${server}`);
      const answer = send(backend, 80, client, { tcpFlags: TCP_SYN | TCP_ACK });
      t.equal(answer, `${proxy.portId} ${VIP}>${client}`);
      t.equal(send(proxy, 40_000, VIP, ACK), `${backend.portId} ${client}>${server}`);
      t.same(
        [...judged],
        [`${vni},true,false`],
        "rules see a routed client on the backend's network",
      );
      t.equal(send(backend, 81, client), 'dropped', 'the backend cannot open a flow');
      t.equal(send(proxy, 40_001, server), 'dropped', 'the proxy cannot bypass the VIP');

      backend.node.tracking.setRules(refusing(1), cluster.nowMs);
      t.match(send(proxy, 40_002, VIP), /^(reset|dropped)$/, 'a rule refuses the proxy');
      backend.node.tracking.setRules(undefined, cluster.nowMs);
      t.match(send(proxy, 40_003, VIP), server);
      route([]);
      cluster.removeTask(backend, vni);
      t.equal(send(proxy, 40_003, VIP, ACK), 'reset', "a removed backend's connection ends");
    });
  }
}

test('other tasks on the network reach neither each other, nor a VIP, nor the proxy', async (t) => {
  const { cluster, proxy, route, send, setProxy } = start();
  const [near, far] = [cluster.nodes[0]!, cluster.nodes[1]!];
  const blog = cluster.addTask(near, RED, 'blog');
  const others = [cluster.addTask(near, RED, 'shop'), cluster.addTask(far, RED, 'blog')];
  const backend = cluster.addTask(near);
  route([backend]);
  const targets = [VIP, ...[proxy, backend, ...others].map(({ address }) => `${address}:80`)];
  for (const extra of [SYN, ACK, { protocol: PROTO_UDP }]) {
    t.same(new Set(targets.map((to) => send(blog, 5, to, extra))), new Set(['dropped']));
  }
  const port = near.tables.port(blog.portId)!;
  for (const from of [blog, proxy]) {
    for (const to of targets) {
      const spec = { from: `${from.address}:6`, to, fromMac: port.mac, toMac: GATEWAY_MAC, ...SYN };
      t.equal(cluster.sendFrame(blog, ethernetFrame(spec)), undefined, `${spec.from}>${to}`);
    }
  }
  t.match(send(proxy, 40_000, VIP), backend.address);
  setProxy({});
  t.equal(send(proxy, 40_001, VIP), 'dropped', 'a removed proxy loses its right');
});

test('the policy client keeps each group of source ports with one backend, on every node', async (t) => {
  const { cluster, proxy, route, send } = start();
  const proxies = [proxy, cluster.addTask(cluster.nodes[1]!, RED, 'proxy')];
  const backends = cluster.nodes.map((node) => cluster.addTask(node));
  route(backends, { policy: 'client', hasGroups: true, clientTimeoutMs: 0 });
  const chosen = Array.from({ length: GROUP_MAX - GROUP_MIN + 1 }, (_, at) => {
    const first = (GROUP_MIN + at) * GROUP_PORTS;
    const sent = proxies.flatMap((one) =>
      [first, first + GROUP_PORTS - 1].map((port) => send(one, port, VIP)),
    );
    return [...new Set(sent.map((text) => text.split(' ')[0]))].join();
  });
  t.same(new Set(chosen), new Set(backends.map(({ portId }) => String(portId))));
});
