import { test } from 'tap';
import {
  checkAgainstResult,
  extendResult,
  readPreviousResult,
} from '../../../../src/features/cni/calls/cni-result.ts';
import { attachmentOf, BRIDGE_RESULT } from './calls.ts';

const KEY = { cniNetwork: 'net', containerId: 'c1', netnsPath: '/run/netns/c1', network: 'shop' };
const ATTACHMENT = attachmentOf({ ...KEY, ifName: 'weft0' });
const INTERFACE = { name: 'weft0', mac: '02:42:0a:00:01:05', sandbox: '/run/netns/c1' };
const IPV4 = { interface: 0, address: '10.0.1.5/24', gateway: '10.0.1.1' };
const IPV6 = { interface: 0, address: 'fd00:1::5/64', gateway: 'fd00:1::1' };
const ROUTE = { dst: '0.0.0.0/0', gw: '10.0.1.1' };
const DNS = { nameservers: ['10.0.1.1'], search: ['shop.weft'], options: ['ndots:0'] };

test('a result has exactly the fields of its version', (t) => {
  const plain = { interfaces: [INTERFACE], ips: [IPV4, IPV6], routes: [ROUTE], dns: DNS };
  const ips = [
    { ...IPV4, version: '4' },
    { ...IPV6, version: '6' },
  ];
  const expected = {
    '0.3.1': { ...plain, ips },
    '0.4.0': { ...plain, ips },
    '1.0.0': plain,
    '1.1.0': {
      ...plain,
      interfaces: [{ ...INTERFACE, mtu: 1450 }],
      routes: [{ ...ROUTE, priority: 1000 }],
    },
  };
  for (const [cniVersion, fields] of Object.entries(expected)) {
    const result = extendResult(readPreviousResult({}), [ATTACHMENT], cniVersion, {});
    t.strictSame(result, { cniVersion, ...fields }, cniVersion);
  }
  t.end();
});

test('after another plugin, a result gains only the interface and the name servers', (t) => {
  const previous = readPreviousResult({ prevResult: BRIDGE_RESULT });
  t.strictSame(extendResult(previous, [ATTACHMENT], '1.0.0', { options: ['edns0'] }), {
    cniVersion: '1.0.0',
    interfaces: [...BRIDGE_RESULT.interfaces, INTERFACE],
    ips: BRIDGE_RESULT.ips,
    routes: BRIDGE_RESULT.routes,
    dns: { ...DNS, search: ['shop.weft', 'dns.podman'], options: ['edns0'] },
  });
  t.end();
});

test('CHECK compares only the addresses of the attached interface', (t) => {
  const bridge = readPreviousResult({ prevResult: BRIDGE_RESULT });
  const own = readPreviousResult({ prevResult: { interfaces: [INTERFACE], ips: [IPV4, IPV6] } });
  t.doesNotThrow(() => checkAgainstResult(bridge, ATTACHMENT));
  t.doesNotThrow(() => checkAgainstResult(own, ATTACHMENT));
  t.throws(
    () => checkAgainstResult(own, { ...ATTACHMENT, addresses: ATTACHMENT.addresses.slice(0, 1) }),
    { message: 'Cannot confirm the interface weft0: it has 10.0.1.5/24, expected "fd00:1::5/64"' },
  );
  t.end();
});
