import { test } from 'tap';
import { withContainers } from '../../../../src/features/containers/node/container-api.ts';
import { EngineError, type EngineRequest } from '../../../../src/io/docker/engine.ts';

/** Returns what the engine receives for a request to create a container. */
async function forwarded(body: string): Promise<string | undefined> {
  const requests: EngineRequest[] = [];
  const fetch = async (request: EngineRequest) => Response.json(requests.push(request));
  const api = withContainers(
    () => Response.error(),
    { fetch, hasSent: () => false },
    async () => ({
      overlays: {
        list: async () => [],
        joined: async () => undefined,
        attach: async (reference) => (reference === 'shop' ? 'shop.tasks' : undefined),
      },
      toolSocket: { sourceFor: (source) => (source === '/engine' ? '/tool' : source) },
      statuses: () => [],
    }),
  );
  await api(new Request('http://x/v1.44/containers/create', { method: 'POST', body }));
  return requests[0]?.body;
}

test("a new container gets the engine's networks and the tool socket", async (t) => {
  const request = (network: string, Source: string, endpoint: object) => ({
    HostConfig: {
      NetworkMode: network,
      Binds: [`${Source}:/a:ro`, '/other:/engine', '/engine'],
      Mounts: [
        { Type: 'bind', Source },
        { Type: 'volume', Source: '/engine' },
      ],
    },
    NetworkingConfig: { EndpointsConfig: { local: { NetworkID: 'l' }, [network]: endpoint } },
  });
  const sent = request('shop', '/engine', { NetworkID: 'c', Aliases: ['a'] });
  const received = JSON.parse((await forwarded(JSON.stringify(sent))) ?? '');
  t.strictSame(received, request('shop.tasks', '/tool', { Aliases: ['a'] }));
});

test('large integers and invalid bodies reach the engine unchanged', async (t) => {
  for (const body of [
    '{"HostConfig":{"Memory":9223372036854775807}}',
    '{"HostConfig":{"NetworkMode":7,"Binds":[null],"Mounts":[1,null]},"NetworkingConfig":[]}',
    '{"HostConfig":null,"NetworkingConfig":{"EndpointsConfig":"shop"}}',
    '{"Image":',
    'null',
    '',
  ]) {
    t.equal(await forwarded(body), body);
  }
});

test('without an engine, an inspection finds nothing and a list is refused', async (t) => {
  const fetch = () => Promise.reject(new EngineError({ code: 'NO_ENGINE' }, 'there is none'));
  const api = withContainers(
    () => Response.error(),
    { fetch, hasSent: () => false },
    async () => undefined,
  );
  t.equal((await api(new Request('http://x/containers/a/json'))).status, 404);
  const list = await api(new Request('http://x/containers/json?all=1'));
  const message = 'GET /containers/json is for the Docker engine, and there is none';
  t.same([list.status, await list.json()], [501, { message }]);
});

test('the filter is-task selects tasks, and its limit counts the matches', async (t) => {
  const Labels = { 'com.docker.swarm.task.id': 't' };
  const all = [{ Id: 'task', Labels }, { Id: 'new', Labels: null }, { Id: 'old' }];
  let asked = '';
  const fetch = async ({ target }: EngineRequest) => {
    asked = decodeURIComponent(target.slice(target.indexOf('?') + 1));
    return Response.json(all);
  };
  const api = withContainers(
    () => Response.error(),
    { fetch, hasSent: () => false },
    async () => undefined,
  );
  for (const [query, ids, forwarded] of [
    ['filters={"is-task":["true"],"name":["a"]}', 'task', 'filters={"name":["a"]}'],
    ['filters={"is-task":{"false":true}}', 'new old', 'filters={}'],
    ['filters={"is-task":["false"]}&limit=1', 'new', 'filters={}&all=1'],
    ['filters={"is-task":["x"]}', 'task new old', 'filters={"is-task":["x"]}'],
  ]) {
    const found = (await (
      await api(new Request(`http://x/containers/json?${query}`))
    ).json()) as typeof all;
    t.same([found.map(({ Id }) => Id).join(' '), asked], [ids, forwarded]);
  }
});
