import type { FlowRefusal } from '../routing-mesh/connections/flow-event.ts';
import { NO_RULE } from '../routing-mesh/connections/flow-judge.ts';
import type { Peer } from './peers.ts';
import type { Port } from './port.ts';

/**
 * Forwarding action for a frame:
 * - `port`: write the frame to {@link Decision.port}
 * - `vtep`: send the frame to {@link Decision.peer} with {@link Decision.vni}
 * - `group`: copy the frame to the receivers of its multicast group, see `ThreadMulticast`
 * - `back`: send a reply to the frame's sender (see {@link Decision.answer})
 * - `drop`: drop the frame for the reason {@link Decision.drop}
 * - `keep`: do nothing, because the data plane has used the frame itself
 */
export type Action = 'port' | 'vtep' | 'group' | 'back' | 'drop' | 'keep';

/**
 * Kinds of replies that the data plane generates: ARP reply, Neighbor Advertisement, echo reply,
 * TCP reset, ICMP "too big" and "port unreachable".
 * `port-taken` is a packet returned because its source port is in use.
 */
export type Answer = 'arp' | 'nd' | 'echo' | 'reset' | 'too-big' | 'unreachable' | 'port-taken';

/** Forwarding decision for one frame. The object is reused. */
export class Decision {
  action: Action = 'drop';
  port: Port | undefined = undefined;
  vni = 0;
  peer: Peer | undefined = undefined;
  /** Drop reason, as an index for {@link Counters.drop}. */
  drop = 0;
  /** Kind of the generated reply. Valid only for the action `back`. */
  answer: Answer = 'arp';
  /** Offset and length of the reply, which may be in another buffer than the received frame. */
  answerStart = 0;
  answerBytes = 0;
  /** True if the frame is subject to connection tracking, and no rule has stopped the frame. */
  isTracked = false;
  /** True if another thread has taken the ports of the frame's new flow, so the switch must decide again. */
  isOvertaken = false;
  /** Reason for which the frame's flow is refused. The action is then `drop`, or a reset. */
  refusal: FlowRefusal = 'none';
  /** Number of the rule that refused the frame. */
  rule: number = NO_RULE;
  /**
   * Numbers of the rule that allows the frame's flow, and of a trial rule that would refuse the
   * flow. Reliable only for the first packet of a flow, for a SYN and for a ping.
   */
  allowRule: number = NO_RULE;
  trialRule: number = NO_RULE;

  /** Forgets what is known about the previous frame's flow. */
  begin(): void {
    this.isTracked = false;
    this.isOvertaken = false;
    this.refusal = 'none';
    this.rule = NO_RULE;
    this.allowRule = NO_RULE;
    this.trialRule = NO_RULE;
  }

  toPort(port: Port): this {
    this.action = 'port';
    this.port = port;
    return this;
  }

  toPeer(vni: number, peer: Peer | undefined): this {
    this.action = 'vtep';
    this.vni = vni;
    this.peer = peer;
    return this;
  }

  toGroup(vni: number): this {
    this.action = 'group';
    this.vni = vni;
    return this;
  }

  toSender(answer: Answer, start: number, bytes: number): this {
    this.action = 'back';
    this.answer = answer;
    this.answerStart = start;
    this.answerBytes = bytes;
    return this;
  }

  keep(): this {
    this.action = 'keep';
    this.port = undefined;
    return this;
  }

  /** Drops the frame. `reason` is an index for {@link Counters.drop}. */
  toNowhere(reason: number): this {
    this.action = 'drop';
    this.drop = reason;
    return this;
  }
}
