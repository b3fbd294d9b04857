import { isDeepStrictEqual } from 'node:util';
import type { Mismatch } from './recordings.ts';

/** Intended difference between weft and a recorded engine. */
export interface Difference {
  readonly reason: string;
  /** Major version of the only engine that differs. By default, all engines differ. */
  readonly major?: number;
  /** Name of a step, or a pattern of names. */
  readonly step: string | RegExp;
  /** Path of a field, or a pattern of paths. */
  readonly field: string | RegExp;
  /** Recorded value, or a pattern of its text. Undefined stands for an absent field. */
  readonly engine: unknown;
  /** Value of weft, in the same form as `engine`. */
  readonly weft: unknown;
}

/** Checks whether `difference` describes `mismatch`. */
export function explains(difference: Difference, mismatch: Mismatch): boolean {
  return (
    matches(difference.step, mismatch.step) &&
    matches(difference.field, mismatch.field) &&
    matches(difference.engine, mismatch.recorded) &&
    matches(difference.weft, mismatch.actual)
  );
}

function matches(expected: unknown, value: unknown): boolean {
  if (!(expected instanceof RegExp)) return isDeepStrictEqual(expected, value);
  return expected.test(typeof value === 'string' ? value : String(JSON.stringify(value)));
}

const NETWORKS = /^(?:network|ingress): (?:inspect|list)/;

const FIELDS: readonly Difference[] = [
  {
    reason: 'an empty map has the documented type, and programs written for weft iterate over it',
    step: NETWORKS,
    field: /^body(?:\.\d+\.Labels|\.Labels|\.Containers)$/,
    engine: null,
    weft: {},
  },
  {
    reason: 'an empty list has the documented type, and programs written for weft iterate over it',
    step: /^(?:service|job): (?:create|update|roll back)/,
    field: 'body.Warnings',
    engine: /^(?:null|undefined)$/,
    weft: [],
  },
  {
    reason: 'weft responds in the form of API 1.54, whose network lists have no containers',
    step: NETWORKS,
    field: /^body\.\d+\.Containers$/,
    engine: null,
    weft: undefined,
  },
  {
    reason: 'weft responds in the form of API 1.54, which reports the use of addresses',
    step: NETWORKS,
    field: 'body.Status',
    engine: undefined,
    weft: /^{"IPAM":{"Subnets":{"[\d./]+":{"IPsInUse":0,"DynamicIPsAvailable":\d+}}}}$/,
  },
  {
    reason: 'weft responds in the form of API 1.54, in which a network can lack IPv4',
    major: 20,
    step: NETWORKS,
    field: /^body(?:\.\d+)?\.EnableIPv4$/,
    engine: undefined,
    weft: true,
  },
  {
    reason: 'weft responds in the form of API 1.54, in which tasks have cluster volumes',
    major: 20,
    step: /^task: /,
    field: /^body(?:\.\d+)?\.Volumes$/,
    engine: undefined,
    weft: null,
  },
  {
    reason: 'a task has its name, so that a script needs no second request',
    step: /^task: /,
    field: /^body(?:\.\d+)?\.Name$/,
    engine: undefined,
    weft: /^(?:pending\.[12]|published\.1|job\.0)\.<id>$/,
  },
  {
    reason: "the routing mesh reaches a task on the task's own network",
    step: 'task: inspect a running one',
    field: 'body.NetworksAttachments.0.Addresses.0',
    engine: '10.99.0.x/24',
    weft: undefined,
  },
  ...['task: first network', 'service: network of the first VIP'].map((step) => ({
    reason: "programs written for weft read the address on the service's own network at index 0",
    step,
    field: 'body',
    engine: '<ingress>',
    weft: '<mon>',
  })),
  {
    reason: 'weft warns about an option without effect',
    step: 'network: create full',
    field: 'body.Warning',
    engine: '',
    weft: /^option com\.docker\.network\.driver\.mtu has no effect: /,
  },
  {
    reason: 'an omitted Raft setting has its default instead of 0',
    step: /^swarm: inspect the (?:update|forced cluster)$/,
    field: 'body.Spec.Raft.LogEntriesForSlowFollowers',
    engine: undefined,
    weft: 500,
  },
  {
    reason: 'weft returns the setting as documented, so that a client can see its own change',
    step: /^swarm: inspect the (?:update|forced cluster)$/,
    field: 'body.Spec.TaskDefaults.LogDriver',
    engine: undefined,
    weft: { Name: 'json-file', Options: { 'max-size': '1m' } },
  },
  ...[
    { field: 'status', engine: 400, weft: 200 },
    { field: 'body', engine: /nvalid filter 'names'/, weft: [] },
  ].map((values) => ({
    reason: 'the API documents the filter "names" for configs',
    step: 'config: list by exact name',
    ...values,
  })),
];

/** Steps in which the engine reports the client's mistake with status 500, and weft's status. */
const STATUSES: Readonly<Record<string, number>> = {
  'node: stale update': 409,
  'service: stale update': 409,
  'swarm: stale update': 409,
  'service: refuse a missing network': 404,
  'service: refuse a bad constraint': 400,
  'swarm: init with a bad pool': 400,
};

/** Steps in which weft's error message also names the expected value, and that message. */
const MESSAGES: Readonly<Record<string, RegExp>> = {
  'node: unknown filter': /^Invalid filter 'color': expected engine\.label, /,
  'node: update without a version': /^invalid version "": expected the Version\.Index /,
  'service: unknown filter': /^Invalid filter 'color': expected id, /,
  'service: refuse a bad name': /desc = name must be valid as a DNS name component: expected /,
  'service: refuse two modes': /^Invalid Mode: expected one of /,
  'service: refuse a bad constraint': /desc = constraint expected one operator from ==, !=: exp/,
  'swarm: init with a bad pool': /^Cannot use "10\.20\.0\.0" as an address pool: expected /,
};

/** All intended differences. A difference that does not occur fails the test. */
export const DIFFERENCES: readonly Difference[] = [
  ...FIELDS,
  ...Object.entries(STATUSES).map(([step, weft]) => ({
    reason: "a client's mistake is no server error",
    step,
    field: 'status',
    engine: 500,
    weft,
  })),
  ...Object.entries(MESSAGES).map(([step, weft]) => ({
    reason: 'the message names the expected value',
    step,
    field: 'body.message',
    engine: /./,
    weft,
  })),
  {
    reason: 'the message has names instead of IDs',
    step: 'network: remove one in use',
    field: 'body.message',
    engine: /FailedPrecondition desc = network <plain> is in use by service <dnsrr>$/,
    weft: /FailedPrecondition desc = network plain is in use by service dnsrr$/,
  },
  {
    reason: 'the message does not end with a space',
    step: 'swarm: leave without force',
    field: 'body.message',
    engine: /to ignore this message\. $/,
    weft: /^You are attempting to leave the swarm .* to ignore this message\.$/,
  },
];
