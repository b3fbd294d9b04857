import * as z from 'zod';
import {
  component,
  flag,
  type Infer,
  integer,
  lazyObject,
  optional,
  text,
  texts,
} from '../../core/schemas.ts';
import type { ApiRoutes } from '../route.ts';
import { ejectedBackendSchema } from './ejection.ts';
import { filterParameter, integerParameter, nameParameter } from './query-parameters.ts';

/** Default number of bytes to capture of each frame: whole frames, as in tcpdump. */
const SNAPLEN_DEFAULT = 262_144;
/** Size of an Ethernet header. */
const SNAPLEN_MIN = 14;
/** Longest delay of a Node.js timer, about 24 days. */
const DURATION_MS_MAX = 0x7fff_ffff;
export const FLOWS_PER_PAGE = 1_000;
export const LOOKUP_TYPES = ['A', 'AAAA', 'PTR', 'SRV', 'CNAME', 'NS', 'SOA', 'TXT'] as const;

export type CaptureRequest = Omit<Infer<typeof captureSchema>, 'id'>;
const captureSchema = lazyObject(() => ({
  id: z
    .string('expected an id of your own')
    .regex(/^[\w-]{1,64}$/, 'expected at most 64 letters, digits, - or _')
    .describe('ID that the client chooses, and uses to stop the capture.'),
  network: nameParameter.describe('Name or ID of the network to capture.'),
  peer: optional(nameParameter, 'Filter by peer node: a name, ID or address.'),
  task: filterParameter('task'),
  snaplen: integerParameter(SNAPLEN_MIN, SNAPLEN_DEFAULT)
    .default(SNAPLEN_DEFAULT)
    .describe('Maximum number of bytes to keep of each frame.'),
  count: optional(integerParameter(1), 'Number of frames after which the capture stops.'),
  durationMs: optional(integerParameter(1, DURATION_MS_MAX), 'Time after which the capture stops.'),
}));

export type FlowRequest = Infer<typeof flowRequestSchema>;
const flowRequestSchema = lazyObject(() => ({
  network: filterParameter('network'),
  task: filterParameter('task'),
  service: filterParameter('service'),
  limit: integerParameter(1, FLOWS_PER_PAGE)
    .default(FLOWS_PER_PAGE)
    .describe('Maximum number of flows in the response.'),
  cursor: integerParameter(0).default(0).describe('Value of `next` from the previous page.'),
}));

export type FlowTraffic = Infer<typeof trafficSchema>;
const trafficSchema = component('FlowTraffic', () => ({ packets: integer, bytes: integer }));

export type FlowView = Infer<typeof flowSchema>;
const flowSchema = component('Flow', () => ({
  /**
   * - `vip`: a task of this node connected to a service
   * - `published`: a client connected through a published port of this node
   * - `host`: this host connected to the overlay address of a service or task
   * - `return`: a client reached a task of this node through another node, `via`
   * - `direct`: two endpoints exchange packets on the fast path, without NAT on this node
   */
  way: z.enum(['vip', 'published', 'host', 'return', 'direct']),
  protocol: text,
  client: text.describe('Address and port, like `vip`, `backend` and `via`.'),
  vip: optional(text, 'Only the ingress node knows the VIP of a `return` flow.'),
  service: text.optional(),
  backend: text,
  taskId: text.optional(),
  task: text.optional(),
  via: text.optional(),
  network: text,
  state: text,
  gone: flag.describe('True if the backend has left its service.'),
  ejected: optional(flag, 'True if outlier detection ejects the backend.'),
  ageMs: integer.describe('Time since the flow began. A direct flow reports its idle time.'),
  idleMs: integer,
  fastPath: optional(
    z.object({ toBackend: trafficSchema.optional(), toClient: trafficSchema.optional() }),
    'Traffic of each direction since it entered the fast path. Absent if neither is on it.',
  ),
}));

export type FlowPage = Infer<typeof flowPageSchema>;
const flowPageSchema = component('FlowPage', () => ({
  flows: z.array(flowSchema),
  ejected: optional(z.array(ejectedBackendSchema), 'Only on the first page, and if there are any.'),
  next: optional(integer, 'Cursor of the next page. Absent on the last page.'),
}));

export type EndpointReport = Infer<typeof endpointSchema>;
const endpointSchema = component('Endpoint', () => ({
  network: text,
  networkId: text,
  address: text,
  address6: text.optional(),
  mac: text,
  node: text,
  nodeId: text,
  service: text,
  serviceId: text,
  task: text,
  taskId: text,
  state: text,
  closedPorts: optional(
    texts,
    'Published TCP ports on which the task does not listen, as numbers or as ranges such as 21100-21110. Absent if there are none.',
  ),
}));

export type DigestReport = Infer<typeof digestSchema>;
const digestSchema = component('EndpointDigest', () => ({
  network: optional(text, 'Absent in the last digest, which covers all networks.'),
  networkId: text.optional(),
  endpoints: integer,
  digest: text,
}));

export type NamesAddress = Infer<typeof namesAddressSchema>;
export const namesAddressSchema = component('NamesAddress', () => ({
  address: text.describe('Listen address and port.'),
  network: optional(text, 'Network that the address serves. Absent if it serves the host.'),
  failure: optional(text, 'Reason why the DNS server cannot serve this address.'),
}));

export type NamesReport = Infer<typeof namesSchema>;
const namesSchema = component('NamesReport', () => ({
  addresses: z.array(namesAddressSchema),
  host: z.object({
    nameservers: texts,
    has: z.array(z.enum(['systemd-resolved', 'NetworkManager', 'dnsmasq', 'docker'])),
  }),
}));

export type LookupRecord = Infer<typeof recordSchema>;
const recordSchema = lazyObject(() => ({
  name: text,
  type: text,
  ttlSeconds: integer,
  data: text,
  network: optional(text, 'Network that contains the address in this record.'),
  of: optional(text, 'Service, task, container or node that owns the address in this record.'),
}));

export type LookupReport = Infer<typeof answerSchema>;
const answerSchema = component('NameAnswer', () => ({
  server: text.describe('Address and port of the DNS server.'),
  from: optional(text, 'Network from which the query was sent.'),
  name: text,
  type: text,
  result: text.describe('DNS response code, such as NOERROR.'),
  isOwn: flag.describe('True if weft resolved the name without an upstream resolver.'),
  records: z.array(recordSchema),
}));

export type MemberReport = Infer<typeof memberSchema>;
const memberSchema = component('GossipMember', () => ({
  name: text,
  id: text,
  address: text,
  state: text,
  incarnation: integer,
  protocol: integer.describe('Version of the memberlist protocol, or 0 if unknown.'),
  tags: z.record(text, text),
}));

export type EndpointRequest = Infer<typeof DIAGNOSTIC_ROUTES.Endpoints.query>;
export type LookupRequest = Infer<typeof DIAGNOSTIC_ROUTES.NameLookup.query>;

export const DIAGNOSTIC_ROUTES = {
  Capture: {
    request: 'GET /weft/capture',
    summary: 'Capture the packets of a network in pcapng format',
    query: captureSchema,
    stream: 'application/x-pcapng',
    returns: 'Frames, until `count` or `durationMs` is reached, or the client stops the capture.',
    errors: ['NotFound', 'Conflict', 'NotAManager'],
  },
  CaptureEnd: {
    request: 'POST /weft/capture/:id/end',
    summary: 'Stop a capture gracefully',
    id: 'ID of the capture.',
    returns: 'The capture stops, and its stream closes.',
    errors: ['NotFound', 'NotAManager'],
  },
  Flows: {
    request: 'GET /weft/flows',
    summary: 'List the flows that this host load-balances or forwards on the fast path',
    query: flowRequestSchema,
    output: flowPageSchema,
    returns: 'One page of flows.',
    errors: ['NotFound', 'NotAManager'],
  },
  Endpoints: {
    request: 'GET /weft/endpoints',
    summary: "List the endpoints in this node's endpoint table",
    query: lazyObject(() => ({
      network: filterParameter('network'),
      service: filterParameter('service'),
      node: filterParameter('node'),
    })),
    output: lazyObject(() => ({ endpoints: z.array(endpointSchema) })),
    returns: 'All endpoints that match the filters.',
    errors: ['NotFound', 'NotAManager'],
  },
  EndpointsConfirm: {
    request: 'POST /weft/endpoints/confirm',
    summary:
      'Wait up to 5 s until all live nodes use the current endpoints of a service for new flows',
    query: lazyObject(() => ({ service: nameParameter.describe('Name or ID of the service.') })),
    output: lazyObject(() => ({ missing: texts })),
    returns: 'Nodes that did not confirm in time. The list is normally empty.',
    errors: ['NotFound', 'NotAManager'],
  },
  EndpointDigests: {
    request: 'GET /weft/endpoints/digest',
    summary: 'Get digests of the endpoint table for comparison between nodes',
    output: lazyObject(() => ({ digests: z.array(digestSchema) })),
    returns: 'One digest per network, and one digest over all networks.',
    errors: ['NotFound', 'NotAManager'],
  },
  Names: {
    request: 'GET /weft/names',
    summary: "Inspect this host's DNS listeners and resolver configuration",
    output: namesSchema,
    returns: "Listen addresses of weft's DNS server, and the resolver configuration of the host.",
    errors: ['NotFound', 'NotAManager'],
  },
  NameLookup: {
    request: 'GET /weft/names/lookup',
    summary: "Look up a name through this node's DNS server",
    query: lazyObject(() => ({
      name: nameParameter.describe('Name to resolve, or an address for a reverse lookup.'),
      network: optional(nameParameter, 'Name or ID of a network to query from, not the host.'),
      type: optional(
        z.enum(LOOKUP_TYPES),
        'Default: PTR for an address, SRV for `_…`, else A and AAAA.',
      ),
    })),
    output: lazyObject(() => ({ answers: z.array(answerSchema) })),
    returns: 'One response for each queried record type.',
    errors: ['NotFound', 'NotAManager'],
  },
  GossipMembers: {
    request: 'GET /weft/gossip/members',
    summary: 'List the gossip members',
    output: lazyObject(() => ({ members: z.array(memberSchema) })),
    returns: 'All members that this node knows.',
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;
