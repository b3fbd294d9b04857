import type { ApiSession } from './session.ts';

/** Runs the requests for secrets, and leaves the secret `kept`. */
export async function secrets(api: ApiSession): Promise<void> {
  await contents(api, 'secret');
}

/** Runs the requests for configs, and leaves the config `kept`. */
export async function configs(api: ApiSession): Promise<void> {
  await contents(api, 'config');
}

async function contents(api: ApiSession, kind: string): Promise<void> {
  const path = `/${kind}s`;
  const create = (step: string, body: object) =>
    api.step(`${kind}: ${step}`, `POST ${path}/create`, body);
  await create('create with an unknown field', { Name: 'kept', Data: btoa('\x00\xff'), Foo: 1 });
  await create('create a template', {
    Name: 'template',
    Labels: { a: 'b' },
    Data: btoa('{{ .Service.Name }}'),
    Templating: { Name: 'golang' },
  });
  await create('create twice', { Name: 'kept', Data: btoa('x') });
  await create('create without data', { Name: 'empty' });
  await create('create with a bad name', { Name: 'a b', Data: btoa('x') });
  await api.step(`${kind}: inspect`, `GET ${path}/kept`);
  await api.update(`${kind}: update labels`, `${path}/template`, { Labels: { c: '' } });
  await api.update(`${kind}: update data`, `${path}/template`, { Data: btoa('other') });
  await api.step(`${kind}: list`, `GET ${path}`);
  await api.step(`${kind}: list by label`, `GET ${path}?filters={"label":{"c":true}}`);
  await api.step(`${kind}: list by exact name`, `GET ${path}?filters={"names":["kep"]}`);
  await api.step(`${kind}: remove`, `DELETE ${path}/template`);
  await api.step(`${kind}: inspect a missing one`, `GET ${path}/template`);
}
