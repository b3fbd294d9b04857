// biome-ignore-all lint/suspicious/noTemplateCurlyInString: the texts are those of Compose files
// Loader tests modeled on compose-go's `loader_test.go`, `extends_test.go` and `include_test.go`.
import { test } from 'tap';
import { formatProblem } from '../../../../src/features/stacks/compose/stack-error.ts';
import { configOf, DIRECTORY, problemsOf, readFiles, readText } from './files.ts';

test('the Compose loader reports every schema violation with its file and line', async (t) => {
  t.same(
    await problemsOf(
      readText(`services:
  web:
    imag: nginx
    ports: [true, {target: 80, foo: 1}]
    command: {a: 1}
    deploy:
      mode: 5
      update_config: {order: quick}
    healthcheck: {interval: 5}
    cap_add: [A, A]
  db:
  "a b": {image: x}
volums: {}
secrets:
  s: {file: a, odd: 1}
`),
    ),
    [
      'stack.yml:3: services.web.imag is not a key of services.web: did you mean image?',
      'stack.yml:4: services.web.ports[0]: expected a number, a string or a mapping, not true',
      'stack.yml:4: services.web.ports[1].foo is not a key of services.web.ports[1]',
      'stack.yml:5: services.web.command: expected nothing, a string or a list, not a mapping',
      'stack.yml:7: services.web.deploy.mode: expected a string, not 5',
      'stack.yml:8: services.web.deploy.update_config.order: expected start-first, stop-first, not "quick"',
      'stack.yml:9: services.web.healthcheck.interval: expected a string, not 5',
      'stack.yml:10: services.web.cap_add: item 1 is the same as item 0: expected each once',
      'stack.yml:11: services.db: expected a mapping, not nothing',
      'stack.yml:12: services.a b: "a b" is not a valid name: expected letters, digits, ".", "_" and "-"',
      'stack.yml:13: volums is not a key of the top level: did you mean volumes?',
      'stack.yml:15: secrets.s.odd is not a key of secrets.s',
    ],
  );
  t.same(
    await problemsOf(
      readText('services:\n  web:\n    image: a\n    volumes:\n      - source: x\n'),
    ),
    ['stack.yml:5: services.web.volumes[0]: type is missing'],
  );
});

test('the Compose loader reports the original location of an error in a YAML anchor or another file', async (t) => {
  t.same(
    await problemsOf(
      readFiles({
        'a.yml': 'services:\n  web:\n    image: a\n',
        'b.yml': 'x-a: &a\n  replicas: {}\nservices:\n  web:\n    deploy:\n      <<: *a\n',
      }),
    ),
    ['b.yml:2: services.web.deploy.replicas: expected a whole number or a string, not a mapping'],
  );
  t.same(
    await problemsOf(
      readFiles({
        '/home/user/shared/base.yaml': 'services:\n  base:\n    ports: ["a"]\n',
        'a.yml': 'services:\n  web:\n    extends: {file: ../shared/base.yaml, service: base}\n',
      }),
    ),
    [
      '/home/user/shared/base.yaml:3: services.base.ports[0]: "a" is not a port: ' +
        'expected [[address:]published:]target[/protocol], such as 8080:80',
    ],
  );
});

test('the Compose loader prefers shell variables to env files and casts numbers and booleans', async (t) => {
  const files = {
    'a.yml':
      'services: {web: {image: "${IMAGE}:${TAG:-latest}", tty: "$TTY", deploy: {replicas: "${N}"}, ' +
      'hostname: "${COMPOSE_PROJECT_NAME}"}}\nname: my$TAG\n',
    '.env': 'IMAGE=nginx\nTAG=1\nTTY=yes\nN=3\n',
    'other.env': 'IMAGE=httpd\nTTY=no\nN=0x\n',
  };
  const web = async (given = {}) => (await configOf(files, given)).services.web;
  t.same(await web(), {
    image: 'nginx:1',
    tty: true,
    deploy: { replicas: 3 },
    hostname: 'my1',
  });
  t.match(await web({ environment: { TAG: '2' }, name: 'st' }), {
    image: 'nginx:2',
    hostname: 'st',
  });
  t.match(await web({ envFiles: [`${DIRECTORY}/other.env`] }), {
    image: 'httpd:latest',
    tty: false,
    deploy: { replicas: '0x' },
  });
  t.same(await problemsOf(readFiles(files, { envFiles: [`${DIRECTORY}/gone.env`] })), [
    'there is no file gone.env',
  ]);
  const project = await readText('services:\n  web:\n    image: ${A}b$C\n');
  t.same(project.files.warnings.map(formatProblem), [
    'stack.yml:3: services.web.image: the variable A is not set: it is empty',
    'stack.yml:3: services.web.image: the variable C is not set: it is empty',
  ]);
  t.same(
    await problemsOf(readText('services:\n  web:\n    image: ${A:?which one}\n    user: ${\n')),
    [
      'stack.yml:3: services.web.image: the variable A is not set: which one',
      'stack.yml:4: services.web.user: cannot interpolate "${": expected ${NAME}, ' +
        '${NAME:-default}, ${NAME:?message} or ${NAME:+value}, and $$ for a dollar sign',
    ],
  );
});

test('the Compose loader reads env_file and label_file in every syntax', async (t) => {
  const files = {
    'one.env': 'A=1\nB=1\nHERE\n',
    'two.env': 'B=2\nC=${B}$OUT\n',
    'raw.env': '# c\nR="$x"\nS=\n',
    'l.label': 'a=1\nb=1\n',
    'a.yml': `
services:
  web:
    image: a
    env_file: [one.env, {path: two.env}, {path: gone.env, required: false}, {path: raw.env, format: raw}]
    label_file: l.label
    labels: {b: 2}
    environment: {A: own, OUT: , UNSET: }
  db:
    image: a
    env_file: one.env
`,
  };
  const project = await readFiles(files, { environment: { OUT: 'out', HERE: 'here' } });
  const config = await configOf(files, { environment: { OUT: 'out', HERE: 'here' } });
  t.same(config.services.web, {
    image: 'a',
    environment: {
      A: 'own',
      B: '2',
      C: '1out',
      HERE: 'here',
      R: '"$$x"',
      S: '',
      OUT: 'out',
      UNSET: null,
    },
    labels: { a: '1', b: '2' },
  });
  t.same(config.services.db.environment, { A: '1', B: '1', HERE: 'here' });
  t.same(project.files.warnings, []);
  t.same(
    await problemsOf(
      readText('services:\n  web:\n    image: a\n    env_file:\n      - gone.env\n'),
    ),
    ['stack.yml:5: services.web.env_file[0]: there is no file gone.env'],
  );
  t.same(
    await problemsOf(
      readFiles({
        'x.env': 'A=1\nB=$(\nC="',
        'a.yml': 'services: {web: {image: a, env_file: x.env}}',
      }),
    ),
    ['x.env:3: the value has no closing quote'],
  );
});

test('the Compose loader extends services from the same file and from other files', async (t) => {
  const { services } = await configOf({
    '/home/user/shared/base.yaml': `
services:
  root: {image: root, environment: {A: root, B: root}, volumes: ["./data:/data"], env_file: b.env}
  base: {extends: root, environment: {B: base}, ports: ["80:80"], build: {context: ..}}
`,
    '/home/user/shared/b.env': 'FILE=1',
    'a.yml': `
services:
  web:
    extends: {file: ../shared/base.yaml, service: base}
    environment: {C: web}
    ports: ["81:81"]
  again: {extends: web, image: own, ports: !override [82]}
  bare: {extends: again, ports: !reset []}
`,
  });
  t.match(services.web, {
    image: 'root',
    environment: { A: 'root', B: 'base', C: 'web', FILE: '1' },
    build: { context: '/home/user' },
  });
  t.same(services.web.volumes[0].source, '/home/user/shared/data');
  t.same(
    services.web.ports.map(({ target }: { target: number }) => target),
    [80, 81],
  );
  t.match(services.again, { image: 'own', environment: { C: 'web' } });
  t.same(services.again.ports.length, 1);
  t.notOk('ports' in services.bare);
  t.notOk('extends' in services.web);
});

test('!reset in a Compose service that uses `extends` also clears values from earlier Compose files', async (t) => {
  const { services } = await configOf({
    'a.yml': 'services: {web: {image: a, hostname: h, ports: [80]}}',
    'b.yml': `
services:
  base: {image: b, ports: [81]}
  web: {extends: base, ports: !reset [], hostname: !reset ""}
  other: {extends: web}
`,
  });
  t.same(services.web, { image: 'b' });
  t.same(services.other, { image: 'b' });
});

test('the Compose loader reports cycles, missing services and missing files in `extends`', async (t) => {
  const refused = (services: string) => problemsOf(readText(`services:\n${services}`));
  t.same(await refused('  a: {extends: b, image: x}\n  b: {extends: a}\n'), [
    'stack.yml:2: services.a.extends: services extend each other: ' +
      'a in stack.yml extends b in stack.yml extends a in stack.yml',
  ]);
  t.same(await refused('  a: {extends: c, image: x}\n'), [
    'stack.yml:2: services.a.extends: there is no service c in stack.yml',
  ]);
  t.same(await refused('  a: {extends: {file: gone.yml, service: c}}\n'), [
    'stack.yml:2: services.a.extends.file: there is no file gone.yml',
  ]);
  t.same(await refused('  a: {extends: {file: gone.yml}}\n'), [
    'stack.yml:2: services.a.extends: service is missing',
  ]);
});

test('the Compose loader includes files with their own project directory and variables', async (t) => {
  const files = {
    'a.yml': `
include:
  - sub/one.yaml
  - {path: [sub/two.yaml, sub/two.override.yaml], env_file: sub/two.env, project_directory: .}
services:
  web: {image: web}
  one: {environment: {B: outer}}
networks: {n: {labels: {a: 1}}}
`,
    'sub/one.yaml':
      'services: {one: {image: "one:$TAG", environment: {A: 1, B: 1}, volumes: ["./x:/x"]}}\nnetworks: {n: {internal: true}}',
    'sub/.env': 'TAG=sub',
    'sub/two.yaml':
      'services: {two: {image: "two:$TAG", volumes: ["./x:/x"]}}\nsecrets: {s: {file: ./s}}',
    'sub/two.override.yaml': 'services: {two: {hostname: h}}',
    'sub/two.env': 'TAG=two',
  };
  const config = await configOf(files);
  t.match(config.services.one, { image: 'one:sub', environment: { A: '1', B: 'outer' } });
  t.equal(config.services.one.volumes[0].source, `${DIRECTORY}/sub/x`);
  t.match(config.services.two, { image: 'two:two', hostname: 'h' });
  t.equal(config.services.two.volumes[0].source, `${DIRECTORY}/x`);
  t.same(config.networks, { n: { internal: true, labels: { a: '1' } } });
  t.same(config.secrets, { s: { file: `${DIRECTORY}/s` } });
  t.match(await configOf(files, { environment: { TAG: 'shell' } }), {
    services: { one: { image: 'one:shell' }, two: { image: 'two:shell' } },
  });
  t.same(
    await problemsOf(
      readFiles({
        'a.yml': 'include: [b.yaml]\nservices: {web: {image: a}}',
        'b.yaml': 'include:\n  - ./a.yml\n',
      }),
    ),
    ['b.yaml:2: include[0]: files include each other: a.yml includes b.yaml includes a.yml'],
  );
  t.same(await problemsOf(readText('include: [gone.yaml]\n')), [
    'stack.yml:1: include[0]: there is no file gone.yaml',
  ]);
});

test('the Compose loader keeps a service with profiles only if one of its profiles is active', async (t) => {
  const files = {
    'a.yml': `
services:
  web: {image: a}
  debug: {image: a, profiles: [debug]}
  all: {image: a, profiles: [debug, test], depends_on: {debug: {condition: service_started, required: false}}}
`,
  };
  const names = async (given = {}) => Object.keys((await configOf(files, given)).services);
  t.same(await names(), ['web']);
  t.same(await names({ profiles: ['test'] }), ['all', 'web']);
  t.same(await names({ profiles: ['*'] }), ['all', 'debug', 'web']);
  t.same(await names({ environment: { COMPOSE_PROFILES: 'x, debug' } }), ['all', 'debug', 'web']);
  t.same(await names({ environment: { COMPOSE_PROFILES: 'debug' }, profiles: ['x'] }), ['web']);
  const { files: read } = await readText(
    'services:\n  web:\n    image: a\n    depends_on: [db, gone]\n  db: {image: a, profiles: [x]}\n',
  );
  t.same(read.warnings.map(formatProblem), [
    'stack.yml:4: services.web.depends_on.db: db is in no active profile: expected --profile, or required: false',
    'stack.yml:4: services.web.depends_on.gone: there is no such service in this stack',
  ]);
});

test('the Compose loader rejects empty, non-UTF-8 and missing files, and lists at most 20 problems', async (t) => {
  t.same(await problemsOf(readText('')), ['stack.yml:1: is empty: expected services']);
  t.same(await problemsOf(readFiles({ 'a.yml': new Uint8Array([0x61, 0xe9]) })), [
    'a.yml:1: expected text in UTF-8 or UTF-16',
  ]);
  t.same(
    await problemsOf(readFiles({ 'a.yml': 'services: {}' }, { paths: [`${DIRECTORY}/b.yml`] })),
    ['there is no file b.yml'],
  );
  const many = Array.from({ length: 30 }, (_, i) => `  s${i}: {imag: x}\n`).join('');
  await t.rejects(readText(`services:\n${many}`), { message: /stack\.yml:21:.*\n… and 10 more$/ });
});
