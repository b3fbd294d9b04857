// Test vectors from compose-go `override/*_test.go` and `loader/reset_test.go`, with results in the
// long syntax.
import { test } from 'tap';
import { configOf, problemsOf, readFiles } from './files.ts';

/** Merges two files that define the service `web`, and returns the service without its image. */
async function merged(base: string, over: string) {
  const config = await configOf({
    'a.yml': `services: {web: {image: foo, ${base}}}`,
    'b.yml': `services: {web: {${over}}}`,
  });
  const { image: _, ...rest } = config.services.web;
  return rest;
}

test('merging Compose files combines mappings and removes duplicates from combined lists', async (t) => {
  for (const [base, over, expected] of [
    [
      'environment: {A: 1, B: 2}',
      'environment: [B=3, C=4]',
      { environment: { A: '1', B: '3', C: '4' } },
    ],
    ['environment: {A: 1}', 'environment: {A: }', { environment: { A: null } }],
    ['labels: [a=1, b]', 'labels: {b: 2, c: true}', { labels: { a: '1', b: '2', c: 'true' } }],
    ['sysctls: {a: 1}', 'sysctls: [b=2]', { sysctls: { a: '1', b: '2' } }],
    ['cap_add: [A, B]', 'cap_add: [B, C]', { cap_add: ['A', 'B', 'C'] }],
    ['dns: 8.8.8.8', 'dns: [1.1.1.1, 8.8.8.8]', { dns: ['8.8.8.8', '1.1.1.1'] }],
    ['tmpfs: /run', 'tmpfs: /tmp', { tmpfs: ['/run', '/tmp'] }],
    ['security_opt: [a]', 'security_opt: [a, b]', { security_opt: ['a', 'b'] }],
    ['networks: [a, b]', 'networks: [a]', { networks: { a: null, b: null } }],
    [
      'networks: {a: {aliases: [x, y]}, b: }',
      'networks: {a: {aliases: [z, x]}}',
      { networks: { a: { aliases: ['x', 'y', 'z'] }, b: null } },
    ],
    [
      'extra_hosts: [a=1.1.1.1]',
      'extra_hosts: {a: 2.2.2.2, b: "::1"}',
      {
        extra_hosts: { a: ['1.1.1.1', '2.2.2.2'], b: ['::1'] },
      },
    ],
    ['command: a b', 'command: [c]', { command: ['c'] }],
    ['entrypoint: [a]', 'entrypoint: b c', { entrypoint: ['b', 'c'] }],
    [
      'healthcheck: {test: a, interval: 1s}',
      'healthcheck: {test: [CMD, b], retries: 2}',
      { healthcheck: { test: ['CMD', 'b'], interval: '1s', retries: 2 } },
    ],
    [
      'logging: {driver: local, options: {a: b}}',
      'logging: {driver: syslog, options: {c: d}}',
      { logging: { driver: 'syslog', options: { c: 'd' } } },
    ],
    [
      'logging: {options: {a: b}}',
      'logging: {options: {c: d}}',
      { logging: { options: { a: 'b', c: 'd' } } },
    ],
    [
      'ulimits: {nofile: 5}',
      'ulimits: {nofile: {soft: 1, hard: 2}, nproc: 3}',
      {
        ulimits: { nofile: { soft: 1, hard: 2 }, nproc: 3 },
      },
    ],
    [
      'volumes: [a:/x, b:/y]',
      'volumes: [{type: bind, source: /s, target: /x}]',
      {
        volumes: [
          { type: 'bind', source: '/s', target: '/x' },
          { type: 'volume', source: 'b', target: '/y' },
        ],
      },
    ],
    [
      'secrets: [a, {source: b, target: /b}]',
      'secrets: [{source: a, mode: 0400}, {source: c, target: /b}]',
      {
        secrets: [
          { source: 'a', mode: 256 },
          { source: 'c', target: '/b' },
        ],
      },
    ],
    [
      'deploy: {replicas: 2, labels: [a=1]}',
      'deploy: {replicas: 0, labels: {b: 2}}',
      {
        deploy: { replicas: 0, labels: { a: '1', b: '2' } },
      },
    ],
    ['command: a', 'command: ', { command: null }],
    ['pid: host', 'pid: ', { pid: 'host' }],
    ['build: .', 'build: {target: x}', { build: { context: '/home/user/app', target: 'x' } }],
    ['x-y: {a: 1}', 'x-y: {b: 2}', { 'x-y': { a: 1, b: 2 } }],
  ] as const) {
    t.same(await merged(base, over), expected, `${base} + ${over}`);
  }
});

test('merging Compose files deduplicates ports by address, port and protocol', async (t) => {
  const ports = await merged(
    'ports: ["80:80", "53:53/udp", 9000]',
    'ports: ["80:80", "53:53", "127.0.0.1:80:80"]',
  );
  t.same(
    ports.ports.map((port: Record<string, unknown>) =>
      [port.host_ip, port.published, port.target, port.protocol].filter(Boolean).join(' '),
    ),
    ['80 80 tcp', '53 53 udp', '9000 tcp', '53 53 tcp', '127.0.0.1 80 80 tcp'],
  );
});

test('merging Compose files combines depends_on and networks across short and long syntax', async (t) => {
  const { services } = await configOf({
    'a.yml': 'services: {web: {image: a, depends_on: [db]}, db: {image: a}, cache: {image: a}}',
    'b.yml': 'services: {web: {depends_on: {cache: {condition: service_healthy}}}}',
  });
  t.same(services.web.depends_on, {
    db: { condition: 'service_started', required: true },
    cache: { condition: 'service_healthy', required: true },
  });
  const { networks } = await configOf({
    'a.yml': `
services: {web: {image: a}}
networks:
  n: {ipam: {config: [{subnet: 10.1.0.0/16, gateway: 10.1.0.1, aux_addresses: {a: 10.1.0.2}}]}, labels: [a=1]}
`,
    'b.yml': `
networks:
  n: {ipam: {config: [{subnet: 10.1.0.0/16, aux_addresses: {b: 10.1.0.3}}, {subnet: 10.2.0.0/16}]}, labels: {b: 2}}
  m:
`,
  });
  t.same(networks, {
    n: {
      ipam: {
        config: [
          {
            subnet: '10.1.0.0/16',
            gateway: '10.1.0.1',
            aux_addresses: { a: '10.1.0.2', b: '10.1.0.3' },
          },
          { subnet: '10.2.0.0/16' },
        ],
      },
      labels: { a: '1', b: '2' },
    },
    m: null,
  });
});

test('merging Compose files removes the earlier value for !reset and replaces it for !override', async (t) => {
  t.same(
    await merged(
      'build: ., environment: {A: 1, B: 2}',
      'build: !reset , environment: {A: !reset null}',
    ),
    {
      environment: { B: '2' },
    },
  );
  t.same(await merged('ports: ["80:80", "81:81"]', 'ports: !override ["443:443"]'), {
    ports: [{ mode: 'ingress', protocol: 'tcp', published: '443', target: 443 }],
  });
  t.same(
    await merged(
      'deploy: {replicas: 3, labels: {a: 1}}',
      'deploy: !override {replicas: !override 5}',
    ),
    {
      deploy: { replicas: 5 },
    },
  );
  t.same(
    await merged('command: a', 'command: !reset [], hostname: !reset x, tty: !override true'),
    {
      tty: true,
    },
  );
  const gone = await configOf({
    'a.yml': 'services: {web: {image: a}, db: {image: b}}\nnetworks: {n: {}}',
    'b.yml': 'services: {db: !reset null}\nnetworks: !reset {}',
  });
  t.same(gone, { services: { web: { image: 'a' } } });
});

test('the Compose loader merges values from several files, YAML documents and anchors', async (t) => {
  const config = await configOf({
    'a.yml': `
x-env: &env {A: 1, B: 1}
services:
  web: {image: a, environment: {<<: *env, B: 2}}
---
services:
  web: {environment: {C: 3}}
`,
    'b.yml': 'services: {web: {environment: {D: 4}}}',
  });
  t.same(config.services.web.environment, { A: '1', B: '2', C: '3', D: '4' });
});

test('the Compose loader rejects merging a list into a mapping', async (t) => {
  t.same(
    await problemsOf(
      readFiles({
        'a.yml': 'services:\n  web:\n    image: a\n    x-a: {b: 1}\n',
        'b.yml': 'services:\n  web:\n    x-a: [b]\n',
      }),
    ),
    ['b.yml:3: services.web.x-a: expected a mapping as at a.yml:4, not a list'],
  );
});
