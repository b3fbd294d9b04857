import { AddressWords } from '../../core/net/address-words.ts';

/** Rule number that stands for no rule. */
export const NO_RULE = 0;

/** First port of Linux's default `ip_local_port_range`. */
export const EPHEMERAL_PORT_MIN = 32_768;

/** Client and server of a flow, regardless of the direction of a packet. The object is reused. */
export class FlowParties {
  /** VNI of the server's network. HOST_SCOPE only if a flow from the host reached no network. */
  scope = 0;
  protocol = 0;
  /** Address of the client before NAT. Between tasks, both addresses can be link-local. */
  readonly client: AddressWords = new AddressWords();
  /** Port of the client before NAT, or the identifier of a ping. */
  clientPort = 0;
  /** Address of the server after NAT. The VIP itself for a ping, or if no backend was selected. */
  readonly server: AddressWords = new AddressWords();
  /** TCP or UDP port of the server. 0 for other protocols, and for a fragment without ports. */
  serverPort = 0;
  /** True if the client addressed {@link FlowParties.vip}. Only the origin knows the VIP. */
  hasVip = false;
  readonly vip: AddressWords = new AddressWords();
  /** True on the flow's origin: the client's node, or the node where an outside client entered. */
  isOrigin = false;
  /** True if the flow entered through this node's host interface, as for a published port. */
  isFromHost = false;
  /** True if a peer routed the client's packets, as it does for clients outside the overlay. */
  isRouted = false;
  /** True if the flow was picked up in mid-stream, and only its ports tell client from server. */
  isGuessed = false;
  /** True if the guessed server sent the packet that is being judged. False for an open flow. */
  isReversed = false;
}

/** Result of a {@link FlowJudge}. The object is reused. */
export class Judgment {
  isAllowed = true;
  /**
   * True if the judge cannot decide yet, as for a client that gossip has not announced. The packet
   * of a new flow is dropped without a reset or an event. An open flow continues.
   */
  isPending = false;
  /** Number of the rule that allows or refuses the flow: any signed 32-bit integer. */
  rule: number = NO_RULE;
  /** Number of the trial rule that would refuse the flow. */
  trialRule: number = NO_RULE;

  /** Allows the flow without naming a rule. */
  reset(): void {
    this.isAllowed = true;
    this.isPending = false;
    this.rule = NO_RULE;
    this.trialRule = NO_RULE;
  }
}

/** Traffic rules as a packet thread sees them. Each packet thread has its own judge. */
export interface FlowJudge {
  /**
   * Number that changes whenever the rules change. The packet thread
   * compares the number after each batch of commands, and then has all open flows judged again.
   */
  readonly generation: number;
  /** False while the cluster has no rules. The judge then allows every flow. */
  readonly hasRules: boolean;
  /**
   * Judges a flow, on the client's node and on the server's node. Must not allocate.
   *
   * @param judgment - Output, which the caller has reset.
   * @param isOpen - True if the flow was allowed before. A refusal then ends the flow.
   */
  judge(flow: FlowParties, judgment: Judgment, isOpen: boolean): void;
}
