// Wrong values for every field and parameter of every operation of the OpenAPI document. Set
// WRONG_INPUT_SHARE to 1 for all combinations, instead of a share of them that is enough for each
// change, and WRONG_INPUT_SEED for others.
import fc from 'fast-check';
import { test } from 'tap';
import type { ApiRequest, HostRole } from '../support/api-lab.ts';
import { Campaign } from '../support/campaign.ts';
import { seededRandom } from '../support/manager-lab.ts';
import { ApiDocument, type Operation, type Parameter } from '../support/openapi.ts';
import { BODIES, REQUESTS } from '../support/sound-requests.ts';
import {
  bodyWith,
  bodyWithout,
  type Field,
  type FieldPath,
  fieldsOf,
  formatPath,
  isZero,
  namesField,
  valueAt,
  WRONG_FILTERS,
  WRONG_TEXTS,
  WRONG_VALUES,
  withoutNulls,
} from '../support/wrong-input.ts';

const SHARE = Number(process.env.WRONG_INPUT_SHARE ?? '0.1');
const SEED = Number(process.env.WRONG_INPUT_SEED ?? '1');

/** What the engine says of a field without its name. */
const ENGINE_WORDS: readonly (readonly [RegExp, string])[] = [
  [/renaming services is not supported/, 'Name'],
  [/only updates to Labels are allowed/, 'Name'],
  [/only updates to Labels are allowed/, 'Data'],
  [/secret not found|malformed secret reference/, 'Secrets'],
  [/config not found|malformed config reference/, 'Configs'],
  [/Cannot reserve .* as/, 'AuxiliaryAddresses'],
  [/root CA certificates|signing CA (key|cert)|desired CA certificate/, 'SigningCACert'],
  [/signing CA key/, 'SigningCAKey'],
  [/invalid cpu value/, 'NanoCPUs'],
  [/invalid memory value/, 'MemoryBytes'],
];

const document = await ApiDocument.load();
const random = seededRandom(SEED);

/** Tries a body in which some fields are not as in a sound one. */
async function tryBody(
  campaign: Campaign,
  operation: Operation,
  body: string,
  fields: readonly Field[],
): Promise<void> {
  const text = await campaign.fill(body);
  const request = { ...REQUESTS[operation.id], rawBody: text };
  const about = fields
    .map(({ path }) => `${formatPath(path)}=${JSON.stringify(valueAt(JSON.parse(text), path))}`)
    .join(' ');
  const answer = await campaign.ask(operation, request, about);
  const { status, body: answered } = answer;
  if (status >= 400) {
    const isOfState = [403, 404, 409, 413, 503].includes(status);
    const message = String(answered?.message);
    const isNamed = fields.some(
      ({ path }) =>
        namesField(message, path) ||
        // Messages about a swarm's spec begin in it, wherever it was sent.
        (path[0] === 'Spec' && namesField(message, path.slice(1))) ||
        message.includes(formatPath(madePath(BODIES[operation.id], path))) ||
        ENGINE_WORDS.some(([words, name]) => words.test(message) && path.includes(name)),
    );
    if (!isOfState && !isNamed) {
      campaign.note(operation, about, [`${status} does not name the field: ${answered?.message}`]);
    }
    return;
  }
  const sent = withoutNulls(JSON.parse(text));
  campaign.note(operation, about, acceptanceProblems(operation, withoutZeros(sent, fields)));
  campaign.note(
    operation,
    about,
    keepingProblems(sent, await campaign.show(operation, request, answer), fields),
  );
  await campaign.settle(operation, request, answer);
}

/** Where the sound body begins to lack what `path` leads to: nothing beside it there is sound. */
function madePath(sound: unknown, path: FieldPath): FieldPath {
  const depth = path.findIndex((_, at) => valueAt(sound, path.slice(0, at + 1)) === undefined);
  return depth < 0 ? path : path.slice(0, depth + 1);
}

/** `sent` without what asks for nothing on the way to `fields`: its type makes no difference. */
function withoutZeros(sent: unknown, fields: readonly Field[]): unknown {
  return fields.reduce((value, { path }) => {
    const depth = path.findIndex((_, at) => {
      const holder = valueAt(sent, path.slice(0, at + 1));
      return holder !== undefined && isZero(holder);
    });
    return depth < 0 ? value : JSON.parse(bodyWithout(value, path.slice(0, depth + 1)));
  }, sent);
}

/** Why a body should not have been accepted. */
function acceptanceProblems({ body = {} }: Operation, sent: unknown): string[] {
  return document
    .problems(body, sent)
    .filter((problem) => !problem.endsWith('is not documented'))
    .concat(document.undocumented(body, sent, isZero))
    .map((problem) => `accepted, and ${problem}`);
}

/** Whether all that is asked for is there; more may be. */
function isKept(asked: unknown, kept: unknown): boolean {
  if (isZero(asked)) return true;
  if (typeof asked !== 'object' || asked === null) return asked === kept;
  return Object.entries(asked).every(([key, value]) => isKept(value, valueAt(kept, [key])));
}

/** What was asked for and is not there. */
function keepingProblems(sent: unknown, shown: unknown, fields: readonly Field[]): string[] {
  if (shown === undefined) return [];
  return fields.flatMap(({ path }) => {
    const asked = valueAt(sent, path);
    const kept = valueAt(shown, path);
    if (path[0] === 'Data') return []; // No answer has it of a secret.
    if (path.includes('HeartbeatPeriod')) return []; // Kept in milliseconds.
    if (path[0] === 'Networks') return []; // As in the engine, only where TaskTemplate has none.
    if (isKept(asked, kept)) return [];
    return [`accepted, and not kept: ${JSON.stringify(kept)}`];
  });
}

const withBody = document.operations.filter(({ body }) => body !== undefined);
const roleFor = ({ id }: Operation): HostRole =>
  ['SwarmInit', 'SwarmJoin'].includes(id) ? 'outside' : 'manager';

test('there is a sound body for every operation that takes one', async (t) => {
  for (const operation of withBody) {
    const campaign = new Campaign(t, document, roleFor(operation));
    const rawBody = await campaign.fill(JSON.stringify(BODIES[operation.id]));
    const request = { ...REQUESTS[operation.id], rawBody };
    const { status, text } = await campaign.ask(operation, request, 'sound');
    t.ok(status < 300 || operation.id === 'SwarmUnlock', `${operation.id}: ${status} ${text}`);
    campaign.report(t);
  }
});

for (const operation of withBody) {
  test(`${operation.id}: a wrong field is refused by its name, or it is kept`, async (t) => {
    const campaign = new Campaign(t, document, roleFor(operation));
    const sound = BODIES[operation.id];
    for (const field of fieldsOf(document, operation.body ?? {})) {
      if (valueAt(sound, field.path) !== undefined) {
        await tryBody(campaign, operation, bodyWithout(sound, field.path), [field]);
      }
      for (const raw of WRONG_VALUES) {
        if (random.next() > SHARE) continue;
        await tryBody(campaign, operation, bodyWith(sound, [[field.path, raw]]), [field]);
      }
    }
    campaign.report(t);
  });
}

test('two wrong fields are refused as well', async (t) => {
  const campaigns = {
    manager: new Campaign(t, document),
    outside: new Campaign(t, document, 'outside'),
  };
  const pair = fc.constantFrom(...withBody).chain((operation) => {
    const change = fc.tuple(
      fc.constantFrom(...fieldsOf(document, operation.body ?? {})),
      fc.constantFrom(...WRONG_VALUES),
    );
    return fc.tuple(fc.constant(operation), change, change);
  });
  await fc.assert(
    fc.asyncProperty(pair, async ([operation, first, second]) => {
      const changes = [first, second].map(([{ path }, raw]) => [path, raw] as const);
      const text = bodyWith(BODIES[operation.id], changes);
      const role = roleFor(operation) === 'outside' ? 'outside' : 'manager';
      const campaign = campaigns[role];
      campaign.problems.length = 0;
      await tryBody(campaign, operation, text, [first[0], second[0]]);
      if (campaign.problems.length > 0) throw new Error(campaign.problems.join('\n'));
    }),
    { numRuns: Math.ceil(1_200 * SHARE), seed: SEED },
  );
});

test('bodies that are not one JSON object are refused', async (t) => {
  for (const operation of withBody) {
    const campaign = new Campaign(t, document, roleFor(operation));
    const sound = await campaign.fill(JSON.stringify(BODIES[operation.id]));
    const bytes = new TextEncoder().encode(sound);
    const cut = Math.floor(sound.length / 2);
    const bodies: readonly (string | Uint8Array<ArrayBuffer>)[] = [
      ...[sound.slice(0, 1), sound.slice(0, cut), sound.slice(0, -1)],
      ...[sound + sound, `${sound},`, `${sound}x`, `[${sound}]`, `\0${sound}`],
      ...['null', '1', '"x"', 'true', '[]', 'NaN', 'undefined', '{', '{"a"', "{'a':1}", '{a:1}'],
      ...['['.repeat(100_000), `${'['.repeat(100_000)}${']'.repeat(100_000)}`],
      ...[bytes.with(2, 0xff), bytes.with(2, 0), Uint8Array.of(0xc3, 0x28), Uint8Array.of(0xff)],
      `{"Unknown":"${'x'.repeat(3 * 1024 * 1024)}"}`,
    ];
    for (const rawBody of bodies) {
      const request = { ...REQUESTS[operation.id], rawBody };
      const about = String(rawBody).slice(0, 60);
      const { status, text } = await campaign.ask(operation, request, about);
      const expected = operation.id === 'SwarmUnlock' ? [400, 409, 413] : [400, 413];
      if (!expected.includes(status)) campaign.note(operation, about, [`${status} ${text}`]);
    }
    for (const type of ['text/plain', 'application/x-www-form-urlencoded', 'json', '', 'a/b; c=']) {
      const headers = { 'content-type': type };
      const request = { ...REQUESTS[operation.id], rawBody: sound, headers };
      const { status, body } = await campaign.ask(operation, request, `as ${type}`);
      const isNamed = /Content-Type/.test(body?.message ?? '');
      if (status !== 400 || !isNamed)
        campaign.note(operation, type, [`${status} ${body?.message}`]);
    }
    campaign.report(t);
  }
});

test('wrong parameters are refused by their name, or mean something', async (t) => {
  for (const role of ['manager', 'outside'] satisfies HostRole[]) {
    const campaign = new Campaign(t, document, role);
    for (const operation of document.operations) {
      for (const parameter of operation.parameters) {
        const isFilter = parameter.name === 'filters';
        for (const text of isFilter ? [...WRONG_TEXTS, ...WRONG_FILTERS] : WRONG_TEXTS) {
          if (operation.id.endsWith('Delete') && parameter.in === 'path' && text === '*') continue;
          await tryParameter(campaign, operation, parameter, text);
        }
      }
    }
    campaign.report(t);
  }
});

async function tryParameter(
  campaign: Campaign,
  operation: Operation,
  { name, in: place, schema }: Parameter,
  text: string,
): Promise<void> {
  if (place === 'header' && /[^\x20-\xff]/.test(text)) return; // No client can send it.
  const { rawBody, ...rest } = requestWith(operation, place, name, text);
  const request =
    typeof rawBody === 'string' ? { ...rest, rawBody: await campaign.fill(rawBody) } : rest;
  const about = `${name}=${JSON.stringify(text)}`;
  const answer = await campaign.ask(operation, request, about);
  const { status, body } = answer;
  if (status === 400 && place === 'query' && !namesField(body?.message ?? '', [nameOf(name)])) {
    campaign.note(operation, about, [`400 does not name the parameter: ${body?.message}`]);
  }
  if (status >= 300) return;
  if (schema.type === 'integer' && !/^(?:\d+(?:\.\d+)?)?$/.test(text.trim())) {
    campaign.note(operation, about, ['accepted, and it is no whole number']);
  }
  await campaign.settle(operation, request, answer);
}

/** What a message calls a parameter. */
function nameOf(parameter: string): string {
  return parameter === 'filters' ? 'filter' : parameter;
}

function requestWith(
  operation: Operation,
  place: Parameter['in'],
  name: string,
  text: string,
): ApiRequest {
  const { id, body } = { ...operation };
  const request: ApiRequest = {
    ...REQUESTS[id],
    ...(body === undefined ? {} : { rawBody: JSON.stringify(BODIES[id]) }),
  };
  if (place === 'path') return { ...request, id: text };
  if (place === 'header') return { ...request, headers: { [name]: text } };
  return { ...request, query: { ...request.query, [name]: text } };
}
