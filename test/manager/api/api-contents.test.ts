import { type Test, test } from 'tap';
import type { Log } from '../../../src/core/capabilities.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { type LabOptions, ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

const KINDS = [
  { kind: 'secret', table: 'secrets', sizeBytes: 500 * 1024 },
  { kind: 'config', table: 'configs', sizeBytes: 1_000 * 1024 },
] as const;

async function startLab(t: Test, options: LabOptions = {}): Promise<ManagerLab> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  return lab;
}

const base64 = (text: string | Uint8Array): string => Buffer.from(text).toString('base64');

async function everything(lab: ManagerLab): Promise<unknown> {
  return (await lab.store.list('')).entries.map(({ key, value }) => [key, value]);
}

for (const { kind, table, sizeBytes } of KINDS) {
  test(`the API creates, inspects, updates and deletes ${table}`, async (t) => {
    const lab = await startLab(t);
    const created = await lab.post(`/${table}/create`, {
      Name: 'db.password-1',
      Labels: { team: 'blue' },
      Data: base64('hunter2'),
    });
    t.equal(created.status, 201);
    t.match(created.body, { ID: /^[0-9a-z]{25}$/ });
    const id = created.body.ID;
    const shown = {
      ID: id,
      Spec: {
        Name: 'db.password-1',
        Labels: { team: 'blue' },
        ...(kind === 'config' ? { Data: base64('hunter2') } : {}),
      },
    };
    for (const reference of [id, 'db.password-1', id.slice(0, 8)]) {
      const { status, body } = await lab.get(`/v1.54/${table}/${reference}`);
      t.equal(status, 200);
      t.match(body, shown);
      t.equal('Data' in body.Spec, kind === 'config');
    }
    const [listed] = (await lab.get(`/${table}`)).body;
    t.same(listed, (await lab.get(`/${table}/${id}`)).body);

    const index = listed.Version.Index;
    const update = (version: number, spec: object) =>
      lab.post(`/${table}/db.password-1/update?version=${version}`, spec);
    await lab.time.advance(1_000);
    const spec = { Name: 'db.password-1', Labels: { team: 'red' } };
    t.equal((await update(index + 1, spec)).status, 409);
    t.equal((await update(index, spec)).status, 200);
    const { body } = await lab.get(`/${table}/${id}`);
    t.same(body.Spec.Labels, { team: 'red' });
    t.ok(body.Version.Index > index);
    t.ok(body.UpdatedAt > body.CreatedAt);
    for (const change of [
      { ...spec, Name: 'other' },
      { ...spec, Data: base64('hunter3') },
    ]) {
      const answer = await update(body.Version.Index, change);
      t.equal(answer.status, 400);
      t.match(answer.body.message, 'only updates to Labels are allowed');
    }
    t.equal((await update(body.Version.Index, { ...spec, Data: base64('hunter2') })).status, 200);

    t.equal((await lab.delete(`/${table}/${id}`)).status, 204);
    const gone = await lab.get(`/${table}/${id}`);
    t.equal(gone.status, 404);
    t.equal(gone.body.message, `${kind} ${id} not found`);
    t.equal((await lab.delete(`/${table}/${id}`)).status, 404);
    t.same((await lab.get(`/${table}`)).body, []);
  });

  test(`the API refuses an invalid ${kind} and stores nothing`, async (t) => {
    const lab = await startLab(t);
    const fine = { Name: 'a', Data: base64('x') };
    t.equal((await lab.post(`/${table}/create`, fine)).status, 201);
    const before = await everything(lab);
    const sizes = `${kind} data must be larger than 0 and less than ${sizeBytes} bytes`;
    const names =
      'invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]';
    for (const [body, message] of [
      [{ ...fine, Name: '' }, 'name must be provided'],
      [{ Data: fine.Data }, 'name must be provided'],
      [{ ...fine, Name: '-a' }, names],
      [{ ...fine, Name: 'a.' }, names],
      [{ ...fine, Name: 'a b' }, names],
      [{ ...fine, Name: 'a\n' }, names],
      [{ ...fine, Name: 'a'.repeat(65) }, names],
      [{ ...fine, Name: 5 }, 'Invalid Name: expected a string'],
      [{ Name: 'b' }, sizes],
      [{ Name: 'b', Data: '' }, sizes],
      [{ Name: 'b', Data: base64(new Uint8Array(sizeBytes)) }, sizes],
      [{ Name: 'b', Data: 'QUF' }, 'Invalid Data: expected base64 with padding'],
      [{ Name: 'b', Data: 17 }, 'Invalid Data: expected base64 with padding'],
      [{ ...fine, Name: 'b', Labels: { a: 1 } }, 'Invalid Labels.a: expected a string'],
      [{ Name: 'b', Data: [256] }, 'Invalid Data: expected base64 with padding'],
      [{ Name: 'b', Driver: { Name: 'vault' } }, kind === 'secret' ? 'Driver' : sizes],
      [
        { ...fine, Name: 'b', Templating: { Name: 1 } },
        'Invalid Templating.Name: expected a string',
      ],
    ] as const) {
      const answer = await lab.post(`/${table}/create`, body);
      t.equal(answer.status, 400, message);
      t.match(answer.body.message, message);
    }
    const taken = await lab.post(`/${table}/create`, fine);
    t.equal(taken.status, 409);
    t.equal(taken.body.message, `rpc error: code = AlreadyExists desc = ${kind} a already exists`);
    t.same(await everything(lab), before);
  });

  test(`a ${kind} may have binary data, the maximum size and a name of 64 characters`, async (t) => {
    const lab = await startLab(t);
    const bytes = Uint8Array.from({ length: sizeBytes - 1 }, (_, at) => at % 256);
    const Name = 'n'.repeat(64);
    const created = await lab.post(`/${table}/create`, { Name, Data: base64(bytes) });
    t.equal(created.status, 201);
    const lines = base64(bytes.subarray(0, 90)).replace(/.{76}/g, '$&\r\n');
    t.equal((await lab.post(`/${table}/create`, { Name: 'lines', Data: lines })).status, 201);
    if (kind === 'config') {
      t.equal((await lab.get(`/configs/${Name}`)).body.Spec.Data, base64(bytes));
      t.equal((await lab.get('/configs/lines')).body.Spec.Data, base64(bytes.subarray(0, 90)));
    }
  });

  test(`the template driver of a ${kind} is shown as in Docker and never changes`, async (t) => {
    const lab = await startLab(t);
    const full = { Name: 'other', Options: { a: 'b' } };
    for (const [Name, given, shown] of [
      ['none', null, undefined],
      ['empty', { Name: '' }, {}],
      ['golang', { name: 'golang', Options: {} }, { Name: 'golang' }],
      ['unknown', full, full],
    ] as const) {
      await lab.post(`/${table}/create`, { Name, Data: base64('x'), Templating: given });
      const { Version } = (await lab.get(`/${table}/${Name}`)).body;
      const change = { Name, Labels: { a: 'b' }, Templating: { Name: 'changed' } };
      await lab.post(`/${table}/${Name}/update?version=${Version.Index}`, change);
      const { Spec } = (await lab.get(`/${table}/${Name}`)).body;
      t.strictSame([Spec.Labels, Spec.Templating], [{ a: 'b' }, shown], Name);
    }
  });

  test(`the data of a ${kind} may have every form that Go decodes`, async (t) => {
    const lab = await startLab(t);
    await lab.post(`/${table}/create`, { Name: 'a', Data: [120] });
    for (const [Data, status] of [
      ['eA==', 200],
      ['eB==', 200],
      [[120], 200],
      [[121], 400],
    ] as const) {
      const { Version } = (await lab.get(`/${table}/a`)).body;
      const answer = await lab.post(`/${table}/a/update?version=${Version.Index}`, {
        Name: 'a',
        Data,
      });
      t.equal(answer.status, status, String(Data));
    }
  });

  test(`the API filters the list of ${table} by name, ID and label`, async (t) => {
    const lab = await startLab(t);
    const ids: Record<string, string> = {};
    for (const [Name, team] of [
      ['web', 'blue'],
      ['web-tls', 'red'],
      ['db', 'blue'],
    ] as const) {
      const { body } = await lab.post(`/${table}/create`, {
        Name,
        Labels: { team },
        Data: base64(Name),
      });
      ids[Name] = body.ID;
    }
    const list = async (filters: object) => {
      const query = encodeURIComponent(JSON.stringify(filters));
      const { body } = await lab.get(`/${table}?filters=${query}`);
      return body.map((content: { Spec: { Name: string } }) => content.Spec.Name);
    };
    t.same(await list({}), ['db', 'web', 'web-tls']);
    t.same(await list({ name: ['web'] }), ['web', 'web-tls']);
    t.same(await list({ names: ['web'] }), ['web']);
    t.same(await list({ name: { db: true }, id: { [ids.web ?? '']: true } }), ['db', 'web']);
    t.same(await list({ id: [ids.db?.slice(0, 9)] }), ['db']);
    t.same(await list({ label: ['team=blue'] }), ['db', 'web']);
    t.same(await list({ label: ['team'], name: ['web'] }), ['web', 'web-tls']);
    t.same(await list({ label: ['team', 'stage'] }), []);
    const query = encodeURIComponent(JSON.stringify({ colour: ['red'] }));
    t.match(await lab.get(`/${table}?filters=${query}`), { status: 400 });
  });

  test(`a ${kind} cannot be deleted while services use it`, async (t) => {
    const lab = await startLab(t);
    const { body } = await lab.post(`/${table}/create`, { Name: 'tls', Data: base64('x') });
    for (const name of ['web', 'api']) {
      const spec = serviceSpec(name, 1, { task: { ContainerSpec: containerWith(kind, body.ID) } });
      t.equal((await lab.post('/services/create', spec)).status, 201);
    }
    const inUse = (by: string) => `${kind} 'tls' is in use by the following ${by}`;
    const two = await lab.delete(`/${table}/tls`);
    t.equal(two.status, 400);
    t.match(two.body.message, inUse('services: api, web'));
    await lab.delete('/services/api');
    t.match((await lab.delete(`/${table}/tls`)).body.message, inUse('service: web'));
    await lab.delete('/services/web');
    t.equal((await lab.delete(`/${table}/tls`)).status, 204);
  });
}

function containerWith(kind: 'secret' | 'config', id: string, file: object = {}): object {
  const Command = ['/bin/server'];
  const File = { Name: 'tls', UID: '0', GID: '0', Mode: 0o444, ...file };
  return kind === 'secret'
    ? { Command, Secrets: [{ SecretID: id, SecretName: 'tls', File }] }
    : { Command, Configs: [{ ConfigID: id, ConfigName: 'tls', File }] };
}

test('errors and logs never quote the data of a malformed secret', async (t) => {
  const lines: string[] = [];
  const line = (...parts: unknown[]): void => {
    lines.push(
      JSON.stringify(parts, (_, value) => (value instanceof Error ? String(value) : value)),
    );
  };
  const log: Log = { debug: line, info: line, warn: line, error: line, child: () => log };
  const lab = await startLab(t, { deps: { log } });
  const bodies = [
    '{"Name":"a","Data":"hunter2"}',
    '{"Name":"a","Data":["hunter2"]}',
    '{"Name":"a","Data":{"hunter2":"hunter2"}}',
    '{"Name":"a","data":"hunter2"}',
    '{"Name":"a","Data":"hunter2',
    '"hunter2"',
    'hunter2',
    '["hunter2"]',
  ];
  for (const body of bodies) {
    for (const path of ['/secrets/create', '/secrets/a/update?version=1']) {
      const response = await lab.manager.api.request(path, { method: 'POST', body });
      const text = await response.text();
      t.ok(response.status >= 400 && response.status < 500, `${response.status} ${text}`);
      t.notMatch(text, 'hunter2');
    }
  }
  t.notMatch(lines.join('\n'), 'hunter2');
});

test('the API’s request body size limit admits the largest config and refuses larger bodies', async (t) => {
  const lab = await startLab(t);
  const Data = base64(new Uint8Array(1_000 * 1024 - 1));
  for (const [path, size, status] of [
    ['/v1.54/configs/create', 0, 201],
    ['/configs/create', 2 * 1024 * 1024, 413],
    ['/secrets/create', 2 * 1024 * 1024, 413],
    ['/services/create', 2 * 1024 * 1024, 413],
  ] as const) {
    const body = size === 0 ? { Name: 'big', Data } : { Name: 'x'.repeat(size) };
    t.equal((await lab.post(path, body)).status, status, path);
  }
});

test('a node receives only the secrets and configs of its own tasks, once per session', async (t) => {
  const lab = await startLab(t);
  const ids: Record<string, string> = {};
  for (const table of ['secrets', 'configs']) {
    for (const Name of ['one', 'two']) {
      const answer = await lab.post(`/${table}/create`, { Name, Data: base64(`${table} ${Name}`) });
      ids[`${table} ${Name}`] = answer.body.ID;
    }
  }
  const alpha = await FakeAgent.join(lab, 'alpha');
  const beta = await FakeAgent.join(lab, 'beta');
  t.same(alpha.assignments?.contents, []);
  const secret = (name: string, File: object = {}) => ({
    SecretID: ids[`secrets ${name}`],
    SecretName: name,
    File: { Name: name, ...File },
  });
  const config = (name: string, File: object = {}) => ({
    ConfigID: ids[`configs ${name}`],
    ConfigName: name,
    File,
  });
  const spec = serviceSpec('web', 2, {
    task: {
      ContainerSpec: {
        Command: ['/bin/server'],
        Secrets: [
          secret('one'),
          secret('one', { Name: '/etc/one', UID: '33', GID: '44', Mode: 0o4400 }),
          secret('two', { Name: 'sub/two' }),
        ],
        Configs: [config('one', { Name: 'app.conf' }), config('two', { Name: '/etc/two' })],
      },
      Placement: { Constraints: ['node.hostname==alpha'] },
    },
  });
  t.equal((await lab.post('/services/create', spec)).status, 201);
  await lab.time.advance(1_000);
  t.equal(alpha.running.length, 2);
  const usual = { uid: 0, gid: 0, mode: 0o444 };
  const fileOf = (kind: string, name: string, path: string, rest: object = {}) => {
    const contentId = ids[`${kind}s ${name}`];
    return { kind, contentId, name, path, ...usual, ...rest };
  };
  for (const task of alpha.running) {
    t.same(task.files, [
      fileOf('secret', 'one', '/run/secrets/one'),
      fileOf('secret', 'one', '/etc/one', { uid: 33, gid: 44, mode: 0o4400 }),
      fileOf('secret', 'two', '/run/secrets/sub/two'),
      fileOf('config', 'one', '/app.conf'),
      fileOf('config', 'two', '/etc/two'),
    ]);
  }
  const all = Object.entries(ids).map(([text, id]) => ({ id, data: base64(text) }));
  const byId = (a: { id: string }, b: { id: string }) => (a.id < b.id ? -1 : 1);
  t.same([...(alpha.assignments?.contents ?? [])].sort(byId), all.sort(byId));
  t.notOk(JSON.stringify(beta.messages).includes(base64('secrets one')), 'not on another node');

  const sent = alpha.messages.length;
  const { body } = await lab.get('/services/web');
  const scaled = { ...body.Spec, Mode: { Replicated: { Replicas: 3 } } };
  await lab.post(`/services/web/update?version=${body.Version.Index}`, scaled);
  await lab.time.advance(1_000);
  t.equal(alpha.running.length, 3);
  t.notMatch(
    JSON.stringify(alpha.messages.slice(sent)),
    /"contents":/,
    'the data is not sent again',
  );

  alpha.kill();
  await alpha.connect();
  t.equal(alpha.assignments?.contents?.length, 4, 'a new session receives all four again');
  await lab.delete('/services/web');
  await lab.time.advance(1_000);
  alpha.kill();
  await alpha.connect();
  t.same(alpha.assignments?.contents, [], 'no task uses them any more');
});

test('a node does not receive the secrets of finished tasks', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  agent.behaviour = () => ['running', 'complete'];
  const { body } = await lab.post('/secrets/create', { Name: 'key', Data: base64('key') });
  const File = { Name: 'key', UID: '0', GID: '0', Mode: 0o444 };
  const ContainerSpec = {
    Command: ['job'],
    Secrets: [{ SecretID: body.ID, SecretName: 'key', File }],
  };
  await lab.post('/services/create', {
    ...serviceSpec('job', 1, { task: { ContainerSpec } }),
    Mode: { ReplicatedJob: {} },
  });
  await lab.time.advance(1_000);
  t.match(await lab.liveTasks('job'), [{ Status: { State: 'complete' } }]);
  t.match(
    agent.assignments?.contents,
    [{ data: base64('key') }],
    'the secret arrived while the task ran',
  );
  agent.kill();
  await agent.connect();
  t.match(agent.assignments?.tasks, [{ files: [{ name: 'key' }] }]);
  t.same(agent.assignments?.contents, []);
});
