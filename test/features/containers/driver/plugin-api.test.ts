import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import {
  type EngineNetworkDriver,
  pluginApi,
} from '../../../../src/features/containers/driver/plugin-api.ts';

test('the Docker plugin API closes each connection after one request, and reports an empty request as a broken connection', async (t) => {
  const released: string[] = [];
  const driver = { releasePool: async (id: string) => void released.push(id) };
  const api = pluginApi({
    log: SILENT_LOG,
    driver: () => driver as unknown as EngineNetworkDriver,
  });
  const ask = (body: string) =>
    api(new Request('http://localhost/IpamDriver.ReleasePool', { method: 'POST', body }));

  const answer = await ask('{"PoolID": "p1"}');
  t.equal(answer.headers.get('connection'), 'close');
  t.same(released, ['p1']);

  const repeated = (await (await ask('')).json()) as { readonly Err: string };
  t.match(repeated.Err, /^the connection to weft broke off, .*: try again \(/);
  const wrong = (await (await ask('{}')).json()) as { readonly Err: string };
  t.match(wrong.Err, /^Cannot read the request: PoolID/);
  t.same(released, ['p1']);
});
