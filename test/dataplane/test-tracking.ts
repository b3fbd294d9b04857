import type { AddressWords } from '../../src/core/net/address-words.ts';
import { Packet, parseFrame, TCP_RST } from '../../src/core/net/packet.ts';
import { TableChanges } from '../../src/dataplane/fast-path/bpf/table-changes.ts';
import type { FlowRefuserDeps } from '../../src/dataplane/flow-refuser.ts';
import type { ThreadRetries } from '../../src/dataplane/thread-retries.ts';
import { ThreadTracking } from '../../src/dataplane/thread-tracking.ts';
import { listConnections } from '../../src/routing-mesh/connections/connection-reviews.ts';
import type { ConnectionTracker } from '../../src/routing-mesh/connections/connection-tracker.ts';
import { FlowEvent } from '../../src/routing-mesh/connections/flow-event.ts';
import {
  FlowEventRing,
  makeFlowEventMemory,
} from '../../src/routing-mesh/connections/flow-event-ring.ts';
import type {
  FlowJudge,
  FlowParties,
  Judgment,
} from '../../src/routing-mesh/connections/flow-judge.ts';
import { endpointText, wrongChecksums } from '../routing-mesh/packets.ts';

/** Ring that all test threads share. A test reads its events before the next test starts. */
const EVENTS = makeFlowEventMemory();

/** Monotonic clock of all test threads. */
export const CLOCK = { nowUs: 1 };
/** Options for a mesh whose events and clock belong to {@link TestTracking}. */
export const TRACKED = { events: new FlowEventRing(EVENTS), nowUs: () => CLOCK.nowUs };

const NO_RETRIES = { repeatSyn: () => {}, repeatSearch: () => {} };

/** Judge whose rules are a function. */
export class TestJudge implements FlowJudge {
  generation = 0;
  rules: ((flow: FlowParties, judgment: Judgment) => void) | undefined = undefined;

  get hasRules(): boolean {
    return this.rules !== undefined;
  }

  judge(flow: FlowParties, judgment: Judgment): void {
    this.rules?.(flow, judgment);
  }
}

/** Connection tracking of a packet thread without I/O, with its output as lines of text. */
export class TestTracking {
  readonly judge: TestJudge = new TestJudge();
  readonly tracker: ConnectionTracker;
  readonly thread: ThreadTracking;
  readonly ring: FlowEventRing = new FlowEventRing(EVENTS);
  /** Segments that tracking has sent beside the switch's decisions. */
  readonly sent: string[] = [];

  /** Connects tracking and `retries` to the switch, as `PacketLoop` does. */
  constructor(deps: Omit<FlowRefuserDeps, 'outlet'>, retries?: ThreadRetries) {
    const note = (to: string, start: number, bytes: number): void => {
      this.sent.push(`${to}: ${segmentText(deps.view, start, bytes)}`);
    };
    this.tracker = deps.mesh.tracker;
    const outlet: FlowRefuserDeps['outlet'] = {
      toPort: (port, start, bytes) => note(`port ${port.id}`, start, bytes),
      toPeer: (vni, _peer, start, bytes) => note(`vtep/${vni}`, start, bytes),
    };
    this.thread = new ThreadTracking(
      { ...deps, judge: this.judge, outlet, retries: retries ?? NO_RETRIES },
      true,
    );
    deps.vswitch.hook = this.thread.hook;
    deps.vswitch.retries = retries;
    this.events();
  }

  /** Replaces the rules, as a batch of commands does. */
  setRules(rules: TestJudge['rules'], nowMs: number): void {
    this.judge.rules = rules;
    this.judge.generation += 1;
    this.thread.follow(new TableChanges(), nowMs);
  }

  /** Takes the waiting events. */
  events(): FlowEvent[] {
    const events: FlowEvent[] = [];
    for (let event = new FlowEvent(); this.ring.next(event); event = new FlowEvent()) {
      events.push(event);
    }
    return events;
  }

  /** Takes the waiting events, as text. */
  lines(): string[] {
    return this.events().map(eventText);
  }

  /** Lists the open flows with the bytes of client and server. */
  open(nowMs: number): string[] {
    const lines: string[] = [];
    listConnections(this.tracker.table, nowMs, (flow) => {
      lines.push(`${eventText(flow)} ${flow.clientBytes}/${flow.serverBytes}`);
    });
    return lines;
  }
}

/** Returns rules that refuse the flows for which `isRefused` holds. */
export function refusing(
  rule: number,
  isRefused: (flow: FlowParties) => boolean = () => true,
): TestJudge['rules'] {
  return (flow, judgment) => {
    if (!isRefused(flow)) return;
    judgment.isAllowed = false;
    judgment.rule = rule;
  };
}

/** Formats the last 32 bits of an address, which are the same in both families, and a port. */
function endText(address: AddressWords, port: number): string {
  return endpointText(address.w3 >>> 0, port);
}

function eventText(event: FlowEvent): string {
  const { kind, refusal, end, client, clientPort, server, serverPort, rule, trialRule } = event;
  return [
    kind,
    refusal !== 'none' && refusal,
    end !== 'none' && end,
    `${endText(client, clientPort)}>${endText(server, serverPort)}`,
    event.hasVip && `via ${endText(event.vip, 0)}`,
    event.isFromHost && 'from-host',
    event.isGuessed && 'guessed',
    rule !== 0 && `rule ${rule}`,
    trialRule !== 0 && `trial ${trialRule}`,
  ]
    .filter(Boolean)
    .join(' ');
}

function segmentText(view: DataView, start: number, bytes: number): string {
  const packet = new Packet();
  const frame = new DataView(view.buffer.slice(start, start + bytes));
  const faults = [parseFrame(frame, 0, bytes, packet), ...wrongChecksums(frame)];
  if (faults.join() !== 'none') throw new Error(`The segment is damaged: ${faults}`);
  const from = endpointText(packet.source, packet.sourcePort);
  const to = endpointText(packet.destination, packet.destinationPort);
  const kind =
    packet.tcpFlags === TCP_RST ? `reset ${frame.getUint32(packet.l4Start + 4)}` : 'probe';
  return `${kind} ${from}>${to}`;
}
