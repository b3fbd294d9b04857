import { type Test, test } from 'tap';
import { checkHttp } from '../../../../src/features/http/node/http-checks.ts';
import { PROXY, routed, SampleNode } from './sample-proxies.ts';

function healthy(t: Test): SampleNode {
  const node = new SampleNode(t);
  node.services = [PROXY, routed('shop', 'shop.test:80')];
  node.announce('proxy', 'local', '10.0.9.3');
  node.sockets.set('local', () => '3.0.0');
  return node;
}

const findings = async (node: SampleNode): Promise<string> =>
  (await checkHttp(node))
    .map(({ severity, code, text }) => `${severity} ${code}: ${text}`)
    .join('\n');

test('routes need a proxy with a task that answers', async (t) => {
  t.equal(await findings(new SampleNode(t)), '');
  const node = healthy(t);
  node.sockets.set('starting', () => Promise.reject(new Error('refused')));
  t.equal(await findings(node), '');
  node.sockets.set('local', () => Promise.reject(new Error('timeout')));
  t.match(await findings(node), /^fault http-proxy-silent: .*replace its task$/);
  node.endpoints.length = 0;
  t.match(await findings(node), /^fault http-proxy-down: .*install haproxy/);
  node.services = [...'abcde'].map((name) => routed(name, `${name}.test:80`));
  t.match(await findings(node), /^fault http-no-proxy: .* of a, b, c and 2 more, /);
});

test('a port is closed only if every task is known to lack it', async (t) => {
  const node = healthy(t);
  node.announce('shop', 'loopback', '10.0.1.2', { closedPorts: [[80, 80]] });
  t.match(await findings(node), /^fault http-port-closed: .*port 80 for shop.test, .*0\.0\.0\.0/);
  node.announce('shop', 'other', '10.0.1.3', { listens: [3000] });
  node.announce('shop', 'other', '10.0.2.3');
  t.match(await findings(node), /the tasks listen on 3000$/);
  for (const record of [{ listens: [80] }, {}]) {
    node.announce('shop', 'third', '10.0.1.4', record);
    t.equal(await findings(node), '');
    node.endpoints.pop();
  }
});

test('with ACME, every host needs a certificate that HAProxy accepts', async (t) => {
  const node = healthy(t);
  const routes = [{ host: 'own.test', prefix: '', port: 80, certificateId: 'c' }];
  node.services = [
    { ...PROXY, httpProxy: { usesAcme: true } },
    routed('shop', 'shop.test:80,shop.test/a:80,*.shop.test:80'),
    routed('own', '', { http: { vip: '10.0.9.4', routes } }),
  ];
  node.refusedHosts = ['own.test'];
  t.match((await findings(node)).split('\n'), [
    /^fault http-certificate-refused: .* of own.test, so replace it/,
    /^warning http-no-certificate: .* for shop.test yet, so look up the reason/,
    /^fault http-no-certificate: .* for \*.shop.test, .*add your own/,
  ]);
});
