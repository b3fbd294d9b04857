// biome-ignore-all lint/suspicious/noTemplateCurlyInString: the texts are those of Compose files
// Tests of the conversion to stack objects, with vectors from docker/cli
// `compose/convert/*_test.go`.
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { bindReferences } from '../../../../src/features/stacks/compose/api-objects.ts';
import { formatProblem } from '../../../../src/features/stacks/compose/stack-error.ts';
import { planOf, problemsOf, specOf } from './files.ts';
import { DEPLOY_SAMPLES, fieldOf, SAMPLES, webWith } from './samples.ts';

const LABELS = { 'com.docker.stack.namespace': 'st' };

test('a Compose service that uses most supported keys is converted to a service spec', async (t) => {
  const plan = await planOf(
    `services:
  web:
    image: nginx:1
    entrypoint: /run.sh -v
    command: ["a b", c]
    environment: {B: 2, A: "x=y"}
    labels: {l: 1}
    working_dir: /srv
    user: "1000:1000"
    hostname: h
    group_add: [audio, 5]
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    init: true
    tty: true
    stdin_open: true
    read_only: true
    cap_add: [net_admin]
    cap_drop: [ALL]
    sysctls: {net.core.somaxconn: 1024}
    ulimits: {nproc: 65535, nofile: {soft: 20000, hard: 40000}, core: -1}
    dns: 9.9.9.9
    dns_search: [example.com]
    dns_opt: [ndots:2]
    extra_hosts: ["zulu=127.0.0.2", "alpha:127.0.0.1", "zulu=[ff02::1]"]
    oom_score_adj: -5
    logging: {driver: syslog, options: {a: 1}}
    healthcheck: {test: curl localhost, interval: 10s, timeout: 1s, retries: 5, start_period: 15s, start_interval: 1s}
    networks: {front: {aliases: [w], driver_opts: {o: 1}}, back: }
    ports: ["8080:80", "9000-9001:90", {target: 53, published: 53, protocol: udp, mode: host, name: dns}, 443]
    secrets: [pw, {source: key, target: /etc/key, uid: "10", gid: "20", mode: 0440}]
    configs: [{source: conf, target: /etc/conf, mode: "0600"}]
    deploy:
      mode: replicated
      replicas: 6
      labels: {d: 1}
      endpoint_mode: vip
      update_config: {parallelism: 3, delay: 10s, failure_action: rollback, monitor: 1m, max_failure_ratio: 0.3, order: start-first}
      rollback_config: {parallelism: 0, failure_action: pause}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 2m}
      placement: {constraints: [node.role==worker], preferences: [{spread: node.labels.az}], max_replicas_per_node: 5}
      resources:
        limits: {cpus: '0.003', memory: 300m, pids: 100}
        reservations:
          cpus: '0.002'
          memory: 200m
          generic_resources: [{discrete_resource_spec: {kind: ssd, value: 1}}]
          devices: [{capabilities: [gpu], count: 2}]
networks: {front: {external: true, name: fronttier}, back: {name: own, driver: overlay, driver_opts: {encrypted: ""}, attachable: true}}
secrets: {pw: {environment: PW}, key: {external: true}}
configs: {conf: {content: "x: $$y", labels: {c: 1}}}
`,
    { environment: { PW: 'secret' } },
  );
  t.same(plan.warnings, []);
  t.same(plan.services[0]?.spec, {
    Name: 'st_web',
    Labels: { d: '1', ...LABELS, 'com.docker.stack.image': 'nginx:1' },
    TaskTemplate: {
      ContainerSpec: {
        Image: 'nginx:1',
        Command: ['/run.sh', '-v'],
        Args: ['a b', 'c'],
        Hostname: 'h',
        Dir: '/srv',
        User: '1000:1000',
        Groups: ['audio', '5'],
        TTY: true,
        OpenStdin: true,
        Init: true,
        StopSignal: 'SIGINT',
        StopGracePeriod: 90e9,
        Healthcheck: {
          Test: ['CMD-SHELL', 'curl localhost'],
          Interval: 10e9,
          Timeout: 1e9,
          Retries: 5,
          StartPeriod: 15e9,
          StartInterval: 1e9,
        },
        Env: ['A=x=y', 'B=2'],
        Labels: { l: '1', ...LABELS },
        ReadOnly: true,
        CapabilityAdd: ['CAP_NET_ADMIN'],
        CapabilityDrop: ['ALL'],
        OomScoreAdj: -5,
        Sysctls: { 'net.core.somaxconn': '1024' },
        Ulimits: [
          { Name: 'core', Soft: -1, Hard: -1 },
          { Name: 'nofile', Soft: 20_000, Hard: 40_000 },
          { Name: 'nproc', Soft: 65_535, Hard: 65_535 },
        ],
        Hosts: ['127.0.0.2 zulu', 'ff02::1 zulu', '127.0.0.1 alpha'],
        DNSConfig: { Nameservers: ['9.9.9.9'], Search: ['example.com'], Options: ['ndots:2'] },
        Secrets: [
          { SecretName: 'key', File: { Name: '/etc/key', UID: '10', GID: '20', Mode: 0o440 } },
          { SecretName: 'st_pw', File: { Name: 'pw', UID: '0', GID: '0', Mode: 0o444 } },
        ],
        Configs: [
          { ConfigName: 'st_conf', File: { Name: '/etc/conf', UID: '0', GID: '0', Mode: 0o600 } },
        ],
      },
      Resources: {
        Limits: { NanoCPUs: 3e6, MemoryBytes: 300 * 1024 ** 2, Pids: 100 },
        Reservations: {
          NanoCPUs: 2e6,
          MemoryBytes: 200 * 1024 ** 2,
          GenericResources: [
            { DiscreteResourceSpec: { Kind: 'ssd', Value: 1 } },
            { DiscreteResourceSpec: { Kind: 'gpu', Value: 2 } },
          ],
        },
      },
      RestartPolicy: { Condition: 'on-failure', Delay: 5e9, MaxAttempts: 3, Window: 120e9 },
      Placement: {
        Constraints: ['node.role==worker'],
        Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.az' } }],
        MaxReplicas: 5,
      },
      LogDriver: { Name: 'syslog', Options: { a: '1' } },
      Networks: [
        { Target: 'fronttier', Aliases: ['w', 'web'], DriverOpts: { o: '1' } },
        { Target: 'own', Aliases: ['web'] },
      ],
    },
    Mode: { Replicated: { Replicas: 6 } },
    UpdateConfig: {
      Parallelism: 3,
      Delay: 10e9,
      FailureAction: 'rollback',
      Monitor: 60e9,
      MaxFailureRatio: 0.3,
      Order: 'start-first',
    },
    RollbackConfig: { Parallelism: 0, FailureAction: 'pause' },
    EndpointSpec: {
      Mode: 'vip',
      Ports: [
        { Name: 'dns', Protocol: 'udp', TargetPort: 53, PublishedPort: 53, PublishMode: 'host' },
        { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' },
        { Protocol: 'tcp', TargetPort: 90, PublishedPort: 9000, PublishMode: 'ingress' },
        { Protocol: 'tcp', TargetPort: 90, PublishedPort: 9001, PublishMode: 'ingress' },
        { Protocol: 'tcp', TargetPort: 443, PublishMode: 'ingress' },
      ],
    },
  });
  t.same(plan.networks, [
    {
      Name: 'own',
      Driver: 'overlay',
      EnableIPv6: false,
      Internal: false,
      Attachable: true,
      Ingress: false,
      IPAM: { Driver: 'default', Config: [] },
      Options: { encrypted: '' },
      Labels: LABELS,
    },
  ]);
  t.same(
    plan.external.networks.map(({ name, place }) => [name, place.line]),
    [['fronttier', 49]],
  );
  t.same(
    plan.external.secrets.map(({ name }) => name),
    ['key'],
  );
  const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes);
  t.same(
    plan.secrets.map((spec) => ({ ...spec, Data: text(spec.Data) })),
    [{ Name: 'st_pw', Labels: LABELS, Data: 'secret' }],
  );
  t.same(
    plan.configs.map((spec) => ({ ...spec, Data: text(spec.Data) })),
    [{ Name: 'st_conf', Labels: { c: '1', ...LABELS }, Data: 'x: $y' }],
  );
});

test("a minimal Compose service is attached to the stack's default network", async (t) => {
  const plan = await planOf('services: {web: {image: a}}');
  t.same(plan.services[0]?.spec, {
    Name: 'st_web',
    Labels: { ...LABELS, 'com.docker.stack.image': 'a' },
    TaskTemplate: {
      ContainerSpec: { Image: 'a', Labels: LABELS },
      Networks: [{ Target: 'st_default', Aliases: ['web'] }],
    },
    Mode: { Replicated: { Replicas: 1 } },
    EndpointSpec: { Mode: 'vip', Ports: [] },
  });
  t.match(plan.networks, [{ Name: 'st_default', Driver: 'overlay' }]);
  const custom = await planOf(
    'services: {web: {image: a}}\nnetworks: {default: {external: true, name: custom}}',
  );
  t.same(custom.services[0]?.spec.TaskTemplate.Networks, [{ Target: 'custom', Aliases: ['web'] }]);
  t.same(custom.networks, []);
});

test('a Compose file can run a service as a host process through the weft.runtime label or the x-weft-runtime key', async (t) => {
  const runtimes = async (text: string) =>
    (await planOf(text)).services.map(({ key, runtime, spec }) => [
      key,
      runtime,
      spec.Labels['weft.runtime'],
    ]);
  t.same(
    await runtimes(
      'services: {a: {command: x, deploy: {labels: [weft.runtime=process]}}, b: {image: y}}',
    ),
    [
      ['a', 'process', 'process'],
      ['b', 'docker', undefined],
    ],
  );
  t.same(
    await runtimes(
      'x-weft-runtime: process\nservices: {a: {command: x}, b: {image: y, x-weft-runtime: docker}, ' +
        'c: {entrypoint: x, x-weft-runtime: docker, deploy: {labels: {weft.runtime: process}}}}',
    ),
    [
      ['a', 'process', 'process'],
      ['b', 'docker', undefined],
      ['c', 'process', 'process'],
    ],
  );
  const plan = await planOf('x-weft-runtime: process\nservices: {a: {command: serve -p 80}}');
  t.same(plan.services[0]?.spec.TaskTemplate.ContainerSpec, {
    Args: ['serve', '-p', '80'],
    Labels: LABELS,
  });
  t.notOk('com.docker.stack.image' in (plan.services[0]?.spec.Labels ?? {}));
});

test('every Compose syntax for service modes, restart policies and resource limits is converted to the service spec', async (t) => {
  for (const [service, expected] of [
    ['scale: 3', { Mode: { Replicated: { Replicas: 3 } } }],
    ['scale: 3, deploy: {replicas: 3}', { Mode: { Replicated: { Replicas: 3 } } }],
    ['deploy: {replicas: 0}', { Mode: { Replicated: { Replicas: 0 } } }],
    ['deploy: {mode: global}', { Mode: { Global: {} } }],
    ['deploy: {mode: global-job}', { Mode: { GlobalJob: {} } }],
    [
      'deploy: {mode: replicated-job, replicas: 4}',
      { Mode: { ReplicatedJob: { MaxConcurrent: 4, TotalCompletions: 4 } } },
    ],
    ['restart: always', { TaskTemplate: { RestartPolicy: { Condition: 'any' } } }],
    ['restart: unless-stopped', { TaskTemplate: { RestartPolicy: { Condition: 'any' } } }],
    ['restart: "no"', { TaskTemplate: { RestartPolicy: { Condition: 'none' } } }],
    ['restart: no', { TaskTemplate: { RestartPolicy: { Condition: 'none' } } }],
    ['restart: on-failure', { TaskTemplate: { RestartPolicy: { Condition: 'on-failure' } } }],
    [
      'restart: on-failure:4',
      { TaskTemplate: { RestartPolicy: { Condition: 'on-failure', MaxAttempts: 4 } } },
    ],
    [
      'restart: always, deploy: {restart_policy: {condition: none}}',
      { TaskTemplate: { RestartPolicy: { Condition: 'none' } } },
    ],
    [
      'cpus: 0.5, mem_limit: 1g, pids_limit: 10, mem_reservation: 5m',
      {
        TaskTemplate: {
          Resources: {
            Limits: { NanoCPUs: 5e8, MemoryBytes: 1024 ** 3, Pids: 10 },
            Reservations: { MemoryBytes: 5 * 1024 ** 2 },
          },
        },
      },
    ],
    [
      'healthcheck: {disable: true}',
      { TaskTemplate: { ContainerSpec: { Healthcheck: { Test: ['NONE'] } } } },
    ],
    [
      'healthcheck: {test: [CMD, a, b]}',
      { TaskTemplate: { ContainerSpec: { Healthcheck: { Test: ['CMD', 'a', 'b'] } } } },
    ],
    ['deploy: {update_config: {}}', { UpdateConfig: { Parallelism: 1 } }],
    ['deploy: {endpoint_mode: dnsrr}', { EndpointSpec: { Mode: 'dnsrr' } }],
  ] as const) {
    t.match(await specOf(service), expected, service);
  }
});

test('Compose mounts of every type are converted to the service spec', async (t) => {
  const plan = await planOf(
    `services:
  web:
    image: a
    volumes:
      - /anonymous
      - data:/data:nocopy
      - ./code:/code:ro,rslave
      - {type: volume, source: ext, target: /ext, volume: {subpath: s}}
      - {type: volume, source: driven, target: /driven, read_only: true, volume: {labels: {m: 1}}}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 10m, mode: 0755}}
      - {type: bind, source: /src, target: /dst/, bind: {recursive: readonly}}
      - {type: image, source: img, target: /img, image: {subpath: x}}
    tmpfs: [/run, "/t:size=64m,mode=1777,noexec,uid=5"]
volumes:
  data:
  ext: {external: true, name: other}
  driven: {driver: nfs, driver_opts: {o: 1}, labels: {v: 1}}
`,
  );
  t.same(plan.services[0]?.spec.TaskTemplate.ContainerSpec.Mounts, [
    { Type: 'volume', Target: '/anonymous' },
    {
      Type: 'volume',
      Target: '/data',
      Source: 'st_data',
      VolumeOptions: { NoCopy: true, Labels: LABELS },
    },
    {
      Type: 'bind',
      Target: '/code',
      ReadOnly: true,
      Source: '/home/user/app/code',
      BindOptions: { Propagation: 'rslave' },
    },
    { Type: 'volume', Target: '/ext', Source: 'other', VolumeOptions: { Subpath: 's' } },
    {
      Type: 'volume',
      Target: '/driven',
      ReadOnly: true,
      Source: 'st_driven',
      VolumeOptions: {
        Labels: { v: '1', m: '1', ...LABELS },
        DriverConfig: { Name: 'nfs', Options: { o: '1' } },
      },
    },
    {
      Type: 'tmpfs',
      Target: '/tmp',
      TmpfsOptions: { SizeBytes: 10 * 1024 ** 2, Mode: 0o755 },
    },
    {
      Type: 'bind',
      Target: '/dst/',
      Source: '/src',
      BindOptions: { ReadOnlyForceRecursive: true },
    },
    { Type: 'image', Target: '/img', Source: 'img', ImageOptions: { Subpath: 'x' } },
    { Type: 'tmpfs', Target: '/run' },
    {
      Type: 'tmpfs',
      Target: '/t',
      TmpfsOptions: {
        SizeBytes: 64 * 1024 ** 2,
        Mode: 0o1777,
        Options: [['noexec'], ['uid', '5']],
      },
    },
  ]);
});

test('converting a Compose file rejects invalid values and reports all errors together', async (t) => {
  const refused = async (service: string) =>
    (await problemsOf(planOf(`services:\n  web: {image: a, ${service}}`))).join('\n');
  for (const [service, message] of [
    ['deploy: {mode: none}', 'services.web.deploy.mode: expected replicated, global'],
    [
      'deploy: {replicas: x}',
      'services.web.deploy.replicas: "x" is not a whole number of 0 or more',
    ],
    ['deploy: {replicas: -1}', '"-1" is not a whole number of 0 or more'],
    [
      'deploy: {mode: global, replicas: 2}',
      'services.web.deploy.replicas is for the modes replicated',
    ],
    ['scale: 2, deploy: {replicas: 3}', 'services.web.scale: 2 differs from deploy.replicas 3'],
    ['restart: sometimes', 'services.web.restart: expected no, always'],
    ['networks: [gone]', 'services.web.networks.gone: there is no network gone at the top level'],
    ['secrets: [gone]', 'services.web.secrets[0].source: there is no "gone" in secrets'],
    ['configs: [gone]', 'services.web.configs[0].source: there is no "gone" in configs'],
    ['volumes: ["gone:/x"]', 'services.web.volumes[0].source: there is no volume gone'],
    ['volumes: [/a], tmpfs: /a', 'services.web.volumes: two mounts have the target /a'],
    ['volumes: [{type: bind, target: /a}]', 'services.web.volumes[0].source is missing'],
    ['volumes: [{type: tmpfs, target: /a, source: /b}]', 'source is not for mounts of type tmpfs'],
    [
      'volumes: [{type: bind, source: /b, target: /a, tmpfs: {size: 1}}]',
      'tmpfs is for mounts of type tmpfs',
    ],
    ['tmpfs: "/a:size=x"', 'services.web.tmpfs: "/a:size=x": expected a path'],
    ['ports: [{published: 80}]', 'services.web.ports[0].target is missing'],
    ['ports: [{target: 80, protocol: sctp}]', 'ports[0].protocol: expected tcp, udp, not "sctp"'],
    ['ports: [{target: 80, published: x}]', 'ports[0].published: "x" is not a port or range'],
    ['ports: [{target: 80, mode: mesh}]', 'ports[0].mode: expected ingress, host, not "mesh"'],
    [
      'ports: ["80:80", "80:81"]',
      'services.web.ports[1]: 80/tcp is published at stack.yml:2 as well',
    ],
    [
      'ports: ["80:80"], deploy: {endpoint_mode: dnsrr}',
      'deploy.endpoint_mode: dnsrr allows published ports only in host mode',
    ],
    ['volumes: [{type: npipe, source: a, target: /a}]', 'volumes[0].type: expected volume, bind'],
    ['volumes: [{type: cluster, source: a, target: /a}]', 'tmpfs, image, not "cluster"'],
    ['isolation: hyperv', 'services.web.isolation: expected default, not "hyperv"'],
    ['healthcheck: {test: [CMD]}', 'healthcheck.test: expected ["CMD", command'],
    ['healthcheck: {test: a, disable: true}', 'healthcheck.disable: contradicts test'],
    ['healthcheck: {interval: soon}', 'healthcheck.interval: "soon" is not a duration'],
    ['stop_grace_period: "10"', 'stop_grace_period: "10" is not a duration such as 10s'],
    ['deploy: {resources: {limits: {memory: much}}}', 'limits.memory: "much" is not a size'],
    ['cpus: 1, deploy: {resources: {limits: {cpus: "2"}}}', 'services.web.cpus: differs from the'],
    ['deploy: {placement: {constraints: [a=b]}}', '"a=b" is not a constraint'],
    ['ulimits: {nofile: x}', 'services.web.ulimits.nofile: x is not a valid limit'],
    ['ulimits: {nofile: {soft: 2, hard: 1}}', 'ulimits.nofile.soft: 2 is more than hard, 1'],
    ['x-weft-runtime: vm', 'services.web.x-weft-runtime: expected process, docker, not "vm"'],
    ['deploy: {labels: {weft.runtime: vm}}', 'the label weft.runtime=vm names no runtime'],
    ['deploy: {labels: {weft.runtime: process}}', 'services.web: command is missing'],
  ] as const) {
    const text = await refused(service);
    t.ok(text.includes(message), `${service}: ${text}`);
  }
  t.same(
    await problemsOf(
      planOf(
        `services:
  web: {}
  db: {image: a, hostname: h, deploy: {replicas: x}}
  ${'n'.repeat(62)}: {image: a}
secrets:
  a: {}
  b: {file: f, environment: E}
  c: {environment: UNSET}
  d: {external: true, file: f}
  ${'s'.repeat(64)}: {environment: SET}
configs:
  e: {content: ""}
`,
        { environment: { SET: 'x' } },
      ),
    ),
    [
      'stack.yml:2: services.web: image is missing: expected one, or the label weft.runtime: process in deploy.labels',
      'stack.yml:3: services.db.deploy.replicas: "x" is not a whole number of 0 or more',
      `stack.yml:4: services.${'n'.repeat(62)}: the name st_${'n'.repeat(62)} is too long: expected 63 characters at most`,
      'stack.yml:6: secrets.a.file: expected one of file or environment, or external: true',
      'stack.yml:7: secrets.b.file: expected one of file or environment, or external: true',
      'stack.yml:8: secrets.c.environment: the variable UNSET is not set, expected a value',
      `stack.yml:10: secrets.${'s'.repeat(64)}.name: the name st_${'s'.repeat(64)} is too long: expected 64 characters at most`,
      'stack.yml:12: configs.e.content: the config has 0 bytes, expected 1 to 1023999',
    ],
  );
  t.same(
    await problemsOf(
      planOf(
        'services: {web: {image: a}}\nsecrets: {s: {file: big}}',
        {},
        { big: 'x'.repeat(512_000) },
      ),
    ),
    ['stack.yml:2: secrets.s.file: the secret has 512000 bytes, expected 1 to 511999'],
  );
  t.same(await problemsOf(planOf('x-a: 1\n')), ['stack.yml:1: services is empty']);
});

test('every service key of the Compose schema either takes effect or causes a warning', async (t) => {
  const schema = JSON.parse(
    readFileSync('src/features/stacks/compose/compose-spec.json', 'utf8'),
  ).$defs;
  const { warnings: usual, services } = await webWith('');
  const usualTexts = usual.map(formatProblem);
  const check = async (name: string, web: string) => {
    const { services: changed, warnings } = await webWith(web);
    const isNamed = warnings
      .map(formatProblem)
      .some(
        (text) =>
          !usualTexts.includes(text) && text.includes(`services.web.${name} is not honoured: `),
      );
    const hasEffect = JSON.stringify(changed) !== JSON.stringify(services);
    t.ok(hasEffect !== isNamed, `${name}: ${hasEffect ? 'has an effect' : 'causes a warning'}`);
  };
  t.same(Object.keys(SAMPLES).sort(), Object.keys(schema.service.properties).sort());
  for (const [key, value] of Object.entries(SAMPLES)) {
    await check(key, fieldOf(key, value));
  }
  t.same(Object.keys(DEPLOY_SAMPLES).sort(), Object.keys(schema.deployment.properties).sort());
  for (const [key, value] of Object.entries(DEPLOY_SAMPLES)) {
    await check(`deploy.${key}`, `, deploy: {${key}: ${value}}`);
  }
});

test('each ignored Compose key causes a warning with its line and a reason', async (t) => {
  const plan = await planOf(
    `version: "3.8"
name: other
services:
  web:
    image: a
    build: .
    ports:
      - 127.0.0.1:80:80
      - {target: 81, app_protocol: http}
      - 0.0.0.0:82:82
    networks:
      back: {ipv4_address: 10.0.0.5, priority: 5}
    volumes: [{type: bind, source: /a, target: /b, bind: {selinux: z}}]
    deploy:
      resources: {reservations: {devices: [{capabilities: [gpu], count: all, driver: nvidia}]}}
  job:
    command: x
    image: ignored
    x-weft-runtime: process
    volumes: [/x]
    cap_add: [X]
    tty: true
    dns: 1.1.1.1
    extra_hosts: {a: 1.1.1.1}
networks:
  back: {driver: bridge, enable_ipv4: false, ipam: {driver: default, options: {a: b}}}
  unused: {}
secrets:
  s: {environment: A, template_driver: jinja, x-more: 1}
models: {m: {model: x}}
`,
    { environment: { A: '1' } },
  );
  const named = plan.warnings.map((warning) => formatProblem(warning).split(': ', 2).join(': '));
  t.same(named, [
    'stack.yml:2: name is not honoured',
    'stack.yml:6: services.web.build is not honoured',
    'stack.yml:9: services.web.ports[1].app_protocol is not honoured',
    'stack.yml:12: services.web.networks.back.ipv4_address is not honoured',
    'stack.yml:12: services.web.networks.back.priority is not honoured',
    'stack.yml:13: services.web.volumes[0].bind.selinux is not honoured',
    'stack.yml:15: services.web.deploy.resources.reservations.devices[0].capabilities is not honoured',
    'stack.yml:15: services.web.deploy.resources.reservations.devices[0].count is not honoured',
    'stack.yml:15: services.web.deploy.resources.reservations.devices[0].driver is not honoured',
    'stack.yml:20: services.job.volumes is not honoured',
    'stack.yml:21: services.job.cap_add is not honoured',
    'stack.yml:22: services.job.tty is not honoured',
    'stack.yml:24: services.job.extra_hosts is not honoured',
    'stack.yml:26: networks.back.driver is not honoured',
    'stack.yml:26: networks.back.enable_ipv4 is not honoured',
    'stack.yml:26: networks.back.ipam.options is not honoured',
    'stack.yml:27: networks.unused is used by no service, and is not created',
    'stack.yml:29: secrets.s.template_driver is not honoured',
    'stack.yml:30: models is not honoured',
  ]);
  t.equal(
    formatProblem(plan.warnings[1]!),
    'stack.yml:6: services.web.build is not honoured: images are not built here, expected one that exists',
  );
});

test("a stack's network, secret and config names are resolved to IDs in its service specs", async (t) => {
  const { services } = await planOf(
    'services: {web: {image: a, secrets: [s], configs: [c]}}\n' +
      'secrets: {s: {external: true}}\nconfigs: {c: {external: true}}',
  );
  const bound = bindReferences(services[0]!.spec, {
    networks: new Map([['st_default', 'n1']]),
    secrets: new Map([['s', 's1']]),
    configs: new Map([['c', 'c1']]),
  });
  t.match(bound.TaskTemplate, {
    Networks: [{ Target: 'n1' }],
    ContainerSpec: {
      Secrets: [{ SecretID: 's1', SecretName: 's' }],
      Configs: [{ ConfigID: 'c1' }],
    },
  });
});
