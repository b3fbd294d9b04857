import { test } from 'tap';
import {
  describeAttachment,
  dnsNamesOf,
  isSelected,
  mappedPortsOf,
} from '../../../../src/features/cni/node/attachment-record.ts';
import {
  ATTACH_REQUEST,
  ATTACHMENT_KEY,
  attachmentRecord,
} from '../../../support/samples/attachment-samples.ts';

test('an attachment has an address, a gateway and a default route per family', (t) => {
  t.match(describeAttachment(attachmentRecord()), {
    mac: '02:42:0a:00:01:05',
    mtu: 1450,
    service: 'web',
    addresses: [
      { address: '10.0.1.5/24', gateway: '10.0.1.1' },
      { address: 'fd00:1::5/64', gateway: 'fd00:1::1' },
    ],
    routes: [
      { destination: '0.0.0.0/0', gateway: '10.0.1.1' },
      { destination: '::/0', gateway: 'fd00:1::1' },
    ],
    dns: { nameservers: ['10.0.1.1'], search: ['app.weft'] },
  });
  t.end();
});

test('a chained container gets no routes and no name servers', (t) => {
  const { routes, dns } = describeAttachment(attachmentRecord({ isChained: true }));
  t.same({ routes, dns }, { routes: [], dns: undefined });
  const withoutDns = describeAttachment({ ...attachmentRecord(), hasNames: false });
  t.equal(withoutDns.dns, undefined, 'a node without DNS offers no name server');
  t.end();
});

test('the DNS names are the name, the short ID and the aliases, each once', (t) => {
  const request = { ...ATTACH_REQUEST, containerId: '0123456789abcdef' };
  const aliases = ['0123456789ab', 'www', 'web-1'];
  t.same(dnsNamesOf({ ...request, aliases }), ['web-1', '0123456789ab', 'www']);
  t.end();
});

test('a selector without an interface selects all interfaces under one configuration', (t) => {
  const { cniNetwork, containerId } = ATTACHMENT_KEY;
  t.ok(isSelected(ATTACH_REQUEST, { cniNetwork, containerId }));
  for (const field of ['cniNetwork', 'containerId', 'ifName']) {
    t.notOk(isSelected(ATTACH_REQUEST, { ...ATTACHMENT_KEY, [field]: 'other' }), field);
  }
  t.end();
});

test('the mappings of one port on several addresses share an allocation', (t) => {
  const portMappings = [
    { protocol: 'tcp', hostPort: 80, containerPort: 8080, hostIp: '192.0.2.1' },
    { protocol: 'udp', hostPort: 80, containerPort: 8080 },
    { protocol: 'tcp', hostPort: 80, containerPort: 8081, hostIp: '192.0.2.2' },
  ] as const;
  const ports = mappedPortsOf(attachmentRecord({ portMappings }));
  t.same(
    ports.map(({ protocol, mapped }) => [protocol, mapped?.bindings]),
    [
      [
        'tcp',
        [
          { hostIp: '192.0.2.1', targetPort: 8080 },
          { hostIp: '192.0.2.2', targetPort: 8081 },
        ],
      ],
      ['udp', [{ targetPort: 8080 }]],
    ],
  );
  t.end();
});
