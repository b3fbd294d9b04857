import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import type { Diagnostics } from '../../../../src/features/diagnostics/node/diagnostics.ts';
import { diagnosticsApi } from '../../../../src/features/diagnostics/node/diagnostics-feature.ts';
import { localApi } from '../../../../src/host/local-api.ts';
import { LocalApiError } from '../../../../src/node/common/local-api-error.ts';
import type {
  CaptureRequest,
  EndpointRequest,
  FlowRequest,
  LookupRequest,
} from '../../../../src/protocol/messages/diagnostic-messages.ts';

/** Creates the diagnostics API over a fake that records its requests. */
function makeApi() {
  const captures: (readonly [string, CaptureRequest])[] = [];
  const flows: FlowRequest[] = [];
  const diagnostics = {
    captures: {
      start: (id: string, request: CaptureRequest) => {
        captures.push([id, request]);
        return Promise.resolve(ReadableStream.from([Uint8Array.of(1, 2), Uint8Array.of(3)]));
      },
      end: (id: string) => id === 'runs',
    },
    flows: (request: FlowRequest) => {
      flows.push(request);
      if (request.network === 'x') throw new LocalApiError(404, 'Cannot find "x"');
      return { flows: [], next: 9 };
    },
    endpoints: (request: EndpointRequest) => [{ asked: request }],
    digests: () => [{ endpoints: 1, digest: '00' }],
    confirm: async (service: string) => [`${service} on host2`],
    members: () => [{ name: 'host1' }],
    names: async () => ({ addresses: [], host: { nameservers: [], has: [] } }),
    lookUp: async (request: LookupRequest) => [{ asked: request }],
  } as unknown as Diagnostics;
  return { api: diagnosticsApi(() => diagnostics), captures, flows, diagnostics };
}

test('GET /capture passes its parameters to the capture and streams pcapng', async (t) => {
  const { api, captures } = makeApi();
  const plain = await api.request('/weft/capture?id=a-1&network=web');
  t.equal(plain.status, 200);
  t.equal(plain.headers.get('content-type'), 'application/x-pcapng');
  t.same(new Uint8Array(await plain.arrayBuffer()), Uint8Array.of(1, 2, 3));
  await api.request('/weft/capture?id=b&network=web&task=web.1&snaplen=96&count=5&durationMs=1500');
  await api.request('/weft/capture?id=c&network=web&peer=host2');
  const snaplen = 262_144;
  t.same(captures, [
    ['a-1', { network: 'web', snaplen }],
    ['b', { network: 'web', task: 'web.1', snaplen: 96, count: 5, durationMs: 1_500 }],
    ['c', { network: 'web', peer: 'host2', snaplen }],
  ]);
});

test('POST /capture/:id/end stops the capture with that id', async (t) => {
  const { api } = makeApi();
  t.equal((await api.request('/weft/capture/runs/end', { method: 'POST' })).status, 204);
});

test("POST /endpoints/confirm returns the nodes that did not confirm a service's endpoints", async (t) => {
  const { api } = makeApi();
  const confirmed = await api.request('/weft/endpoints/confirm?service=web', { method: 'POST' });
  t.same(await confirmed.json(), { missing: ['web on host2'] });
});

test('GET /names/lookup passes its parameters to the DNS lookup', async (t) => {
  const { api } = makeApi();
  const asked = { name: 'web', network: 'blue', type: 'AAAA' };
  const found = await api.request('/weft/names/lookup?name=web&network=blue&type=AAAA');
  t.same(await found.json(), { answers: [{ asked }] });
  t.match(await (await api.request('/weft/names')).json(), { addresses: [] });
});

test('GET /flows passes its filters and returns one page of tracked flows', async (t) => {
  const { api, flows } = makeApi();
  const page = await api.request('/weft/flows');
  t.same(await page.json(), { flows: [], next: 9 });
  await api.request('/weft/flows?network=web&task=web.1&service=web&limit=7&cursor=9');
  t.same(flows, [
    { limit: 1_000, cursor: 0 },
    { network: 'web', task: 'web.1', service: 'web', limit: 7, cursor: 9 },
  ]);
});

test('the API returns the endpoints, their digests and the gossip members', async (t) => {
  const { api } = makeApi();
  const json = async (path: string) => await (await api.request(path)).json();
  t.same(await json('/weft/endpoints?network=web&service=s&node=n'), {
    endpoints: [{ asked: { network: 'web', service: 's', node: 'n' } }],
  });
  t.same(await json('/weft/endpoints'), { endpoints: [{ asked: {} }] });
  t.same(await json('/weft/endpoints/digest'), { digests: [{ endpoints: 1, digest: '00' }] });
  t.same(await json('/weft/gossip/members'), { members: [{ name: 'host1' }] });
});

/** Creates the whole local API over a stub agent that provides only diagnostics. */
function localApiOf(diagnostics: Diagnostics | undefined) {
  const agent = { running: () => diagnostics, hasStarted: async () => true };
  return localApi(agent as unknown as Parameters<typeof localApi>[0], SILENT_LOG);
}

for (const [path, status, message] of [
  ['/capture?network=web', 400, 'Invalid id: expected an id of your own, received nothing'],
  ['/capture?id=a', 400, 'Invalid network: expected a name or an id, received nothing'],
  [
    '/capture?id=a/b&network=web',
    400,
    'Invalid id: expected at most 64 letters, digits, - or _, received "a/b"',
  ],
  [
    '/capture?id=a&network=web&snaplen=13',
    400,
    'Invalid snaplen: expected a whole number from 14 to 262144, received "13"',
  ],
  ['/capture?id=a&network=web&count=0', 400, /^Invalid count: expected a whole number from 1 to/],
  ['/capture?id=a&network=web&durationMs=1e3', 400, /^Invalid durationMs: .*, received "1e3"$/],
  [
    '/flows?limit=1001',
    400,
    'Invalid limit: expected a whole number from 1 to 1000, received "1001"',
  ],
  ['/flows?cursor=-1', 400, /^Invalid cursor: /],
  ['/flows?network=', 400, /^Invalid network: /],
  ['/flows?network=x', 404, 'Cannot find "x"'],
  ['/endpoints?node=', 400, 'Invalid node: expected a name or an id, received ""'],
  ['/names/lookup', 400, 'Invalid name: expected a name or an id, received nothing'],
  ['/names/lookup?name=a&type=any', 400, /^Invalid type: .*received "any"$/],
  ['/capture/none/end', 404, 'Cannot end the capture none: it is not running'],
] as const) {
  test(`the diagnostics API refuses the invalid request ${path}`, async (t) => {
    const method = path.endsWith('/end') ? 'POST' : 'GET';
    const response = await localApiOf(makeApi().diagnostics).request(`/weft${path}`, { method });
    t.equal(response.status, status);
    t.match(await response.json(), { message });
  });
}

test('diagnostics routes return 503 on a host outside any cluster', async (t) => {
  for (const path of [
    '/weft/flows',
    '/weft/capture?id=a&network=web',
    '/weft/endpoints',
    '/weft/endpoints/digest',
    '/weft/gossip/members',
    '/weft/names',
    '/weft/names/lookup?name=web',
  ]) {
    const response = await localApiOf(undefined).request(path);
    t.equal(response.status, 503);
    t.match(await response.json(), { message: /^This node is in no cluster: / });
  }
});
