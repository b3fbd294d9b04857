import { AddressWords } from '../../../core/net/address-words.ts';
import { formatIp } from '../../../core/net/ip.ts';
import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP, PROTO_UDP } from '../../../core/net/packet.ts';
import type {
  FlowParty,
  PartyNames,
  RecordedFlow,
} from '../../../protocol/messages/flow-record.ts';
import type { FlowFacts } from '../../../protocol/messages/flow-terms.ts';
import type { FlowEnd } from '../../../protocol/messages/recorded-flow.ts';
import {
  FLOW_ENDS as EVENT_ENDS,
  type FlowEnd as EventEnd,
  FLOW_REFUSALS,
  type FlowEvent,
} from '../../../routing-mesh/connections/flow-event.ts';
import { NO_RULE } from '../../../routing-mesh/connections/flow-judge.ts';
import type { TableClock } from '../../../routing-mesh/connections/table-clock.ts';
import { anonymous, type Party, type PartyDirectory } from './party-directory.ts';

/** Names that operators see for the ends that the data plane reports. */
const END_NAMES: Readonly<Record<EventEnd, FlowEnd>> = {
  none: 'open',
  fin: 'closed',
  'client-reset': 'client-reset',
  'server-reset': 'server-reset',
  'port-closed': 'rejected',
  'no-answer': 'unanswered',
  idle: 'idle',
  rule: 'cut',
  'client-gone': 'client-gone',
  'server-gone': 'server-gone',
  replaced: 'replaced',
  evicted: 'evicted',
};
const ENDS = EVENT_ENDS.map((end) => END_NAMES[end]);
const UNANSWERED = EVENT_ENDS.indexOf('no-answer');
const REFUSED_BY_RULE = FLOW_REFUSALS.indexOf('rule');
/** Number of characters of a node's id that begin the ids of its flows. */
const NODE_ID_CHARS = 8;

/** Flow with named parties, in the form that a ring stores. The object is reused. */
export class FlowRow {
  source: Party = anonymous('unknown');
  destination: Party = this.source;
  /** Holder of the VIP to which the client connected. */
  vip: Party | undefined = undefined;
  readonly client: AddressWords = new AddressWords();
  readonly server: AddressWords = new AddressWords();
  clientPort = 0;
  serverPort = 0;
  /** Published port to which the client connected, or 0. */
  publishedPort = 0;
  protocol = 0;
  /** Slot of the flow in the connection table, or 0. */
  slot = 0;
  startMs = 0;
  timeMs = 0;
  connectUs = 0;
  /** Position in `FLOW_REFUSALS`. 0 for an accepted flow. */
  refusalCode = 0;
  /** Position in the data plane's `FLOW_ENDS`. 0 for an open or a refused flow. */
  endCode = 0;
  rule = 0;
  trialRule = 0;
  sentBytes = 0;
  receivedBytes = 0;
  usedFastPath = false;

  get isRefused(): boolean {
    return this.refusalCode !== 0;
  }

  get end(): FlowEnd | undefined {
    return this.isRefused && this.endCode === 0 ? undefined : ENDS[this.endCode];
  }

  get reason(): string {
    if (this.isRefused) return FLOW_REFUSALS[this.refusalCode] ?? '';
    return this.rule === NO_RULE ? 'no-rule' : 'rule';
  }

  /** Hash of the addresses and ports, which tells flows with the same start time apart. */
  get hash(): number {
    const { client, server } = this;
    let hash = Math.imul((this.clientPort << 16) | this.serverPort, 0x9e37_79b1) ^ this.protocol;
    hash = Math.imul(hash ^ client.w3, 0x85eb_ca77) ^ client.w2 ^ client.w1;
    hash = Math.imul(hash ^ server.w3, 0xc2b2_ae3d) ^ server.w2 ^ server.w1;
    return (hash ^ (hash >>> 16)) & 0x3fff_ffff;
  }

  /** Copies an event of the data plane, and names its parties. Allocates nothing. */
  fill(event: FlowEvent, directory: Pick<PartyDirectory, 'find'>): void {
    this.source = directory.find(event.client, event, event.isFromHost);
    this.destination = directory.find(event.server, event, false);
    this.vip = event.hasVip ? directory.find(event.vip, event, false) : undefined;
    this.publishedPort = event.isFromHost && this.vip ? publishedPortOf(event, this.vip) : 0;
    this.client.copy(event.client);
    this.server.copy(event.server);
    this.clientPort = event.clientPort;
    this.serverPort = event.serverPort;
    this.protocol = event.protocol;
    this.slot = event.id;
    this.startMs = event.startMs;
    this.timeMs = event.timeMs;
    this.connectUs = event.connectUs;
    const isCut = event.end === 'rule';
    this.refusalCode = isCut ? REFUSED_BY_RULE : FLOW_REFUSALS.indexOf(event.refusal);
    this.endCode = event.kind === 'unanswered' ? UNANSWERED : EVENT_ENDS.indexOf(event.end);
    this.rule = event.rule;
    this.trialRule = event.trialRule;
    this.sentBytes = event.clientBytes;
    this.receivedBytes = event.serverBytes;
    this.usedFastPath = event.usedFastPath;
  }
}

/** Returns the published port behind a VIP, or 0 if there is none or there are several. */
function publishedPortOf(event: FlowEvent, { vip, published }: Party): number {
  if (vip !== undefined || !hasPorts(event.protocol)) return 0;
  // The host-local VIP of a host-mode port ends with the port's number.
  if (published === undefined) return event.vip.w3 & 0xffff;
  const protocol = protocolName(event.protocol);
  let found = 0;
  for (let index = 0; index < published.length; index += 1) {
    const port = published[index]; // Loop by index: an iterator would allocate memory.
    if (port?.targetPort !== event.serverPort || port.protocol !== protocol) continue;
    if (found !== 0) return 0;
    found = port.publishedPort;
  }
  return found;
}

/** Checks whether an IP protocol has ports that weft tracks. */
export function hasPorts(protocol: number): boolean {
  return protocol === PROTO_TCP || protocol === PROTO_UDP;
}

export function protocolName(protocol: number): string {
  if (hasPorts(protocol)) return protocol === PROTO_TCP ? 'tcp' : 'udp';
  return protocol === PROTO_ICMP || protocol === PROTO_ICMPV6 ? 'icmp' : String(protocol);
}

/** Names that are the same for all records of a node. */
export interface RowNames {
  readonly tableClock: TableClock;
  readonly self: { readonly id: string; readonly name: string };
  readonly ruleName: (rule: number) => string | undefined;
}

/** Returns the id of a flow in the cluster. */
export function flowIdOf({ self }: RowNames, flow: Pick<FlowRow, 'startMs' | 'hash'>): string {
  const start = Math.floor(flow.startMs).toString(36);
  return `${self.id.slice(0, NODE_ID_CHARS)}-${start}-${flow.hash.toString(36)}`;
}

/** Returns the name of a rule. A rule that the node no longer knows has its number as a name. */
export function ruleNameOf({ ruleName }: RowNames, rule: number): string | undefined {
  return rule === NO_RULE ? undefined : (ruleName(rule) ?? `#${rule}`);
}

/** Client or server of a {@link RowView}. */
class PartyView implements FlowParty {
  kind: PartyNames['kind'] = 'unknown';
  name = '';
  task: string | undefined;
  taskId: string | undefined;
  serviceId: string | undefined;
  node: string | undefined;
  nodeId: string | undefined;
  port: number | undefined;
  readonly words: AddressWords;

  constructor(words: AddressWords) {
    this.words = words;
  }

  get address(): string {
    return formatIp(this.words.toIp());
  }

  show({ names }: Party, port: number | undefined): PartyView {
    this.kind = names.kind;
    this.name = names.name;
    this.task = names.task;
    this.taskId = names.taskId;
    this.serviceId = names.serviceId;
    this.node = names.node;
    this.nodeId = names.nodeId;
    this.port = port;
    return this;
  }
}

/** View of a reused row for filters. A field costs nothing until a filter reads the field. */
export class RowView implements FlowFacts {
  readonly row: FlowRow = new FlowRow();
  readonly node: string;
  readonly nodeId: string;
  readonly #names: RowNames;
  readonly #source = new PartyView(this.row.client);
  readonly #destination = new PartyView(this.row.server);

  constructor(names: RowNames) {
    this.#names = names;
    this.node = names.self.name;
    this.nodeId = names.self.id;
  }

  get id(): string {
    return flowIdOf(this.#names, this.row);
  }

  get network(): string {
    const { source, destination, vip } = this.row;
    return destination.network ?? vip?.network ?? source.network ?? '';
  }

  get protocol(): string {
    return protocolName(this.row.protocol);
  }

  get source(): FlowParty {
    return this.#source.show(this.row.source, this.#port(this.row.clientPort));
  }

  get destination(): FlowParty {
    return this.#destination.show(this.row.destination, this.#port(this.row.serverPort));
  }

  get via(): RecordedFlow['via'] {
    const { vip, publishedPort, serverPort } = this.row;
    if (publishedPort !== 0) return { port: publishedPort };
    if (vip?.vip === undefined) return undefined;
    return serverPort === 0 ? { address: vip.vip } : { address: vip.vip, port: serverPort };
  }

  get verdict(): RecordedFlow['verdict'] {
    return this.row.isRefused ? 'refused' : 'accepted';
  }

  get reason(): string {
    return this.row.reason;
  }

  get rule(): string | undefined {
    return ruleNameOf(this.#names, this.row.rule);
  }

  get trialRule(): string | undefined {
    return ruleNameOf(this.#names, this.row.trialRule);
  }

  get end(): FlowEnd | undefined {
    return this.row.end;
  }

  /** Copies the current row into a record. */
  record(): RecordedFlow {
    const { row, source, destination } = this;
    const atMs = row.end === 'open' ? row.startMs : row.timeMs;
    return {
      id: this.id,
      time: new Date(this.#names.tableClock.toEpochMs(atMs)).toISOString(),
      node: this.node,
      nodeId: this.nodeId,
      network: this.network,
      protocol: this.protocol,
      source: { ...row.source.names, address: source.address, port: source.port },
      destination: {
        ...row.destination.names,
        address: destination.address,
        port: destination.port,
      },
      via: this.via,
      verdict: this.verdict,
      reason: this.reason,
      rule: this.rule,
      trialRule: this.trialRule,
      end: this.end,
      sentBytes: row.sentBytes,
      receivedBytes: row.receivedBytes,
      connectMs: row.connectUs < 0 ? undefined : row.connectUs / 1_000,
      durationMs: Math.max(0, Math.round(row.timeMs - row.startMs)),
      fastPath: row.usedFastPath,
    };
  }

  #port(port: number): number | undefined {
    return hasPorts(this.row.protocol) ? port : undefined;
  }
}
