// JSON of `GET /weft/rules` and `GET /weft/rules/check`.

/** Rule in the list of all rules. */
export interface ListedRule {
  /** Name that flows, captures and metrics show. */
  readonly name: string;
  /** Protected service, or `network:NAME` for a network's default. */
  readonly to: string;
  readonly action: 'allow' | 'deny';
  readonly from: string;
  /** Ports and protocol, or `all`. */
  readonly ports: string;
  readonly mode: 'enforced' | 'trial';
  /** True if no service or network has the name in `from`. The rule then matches nothing. */
  readonly isUnmatched: boolean;
}

/** Question of `weft rules check`. */
export interface RuleQuery {
  /** Client: a service, a task, a container, an address, `outside` or `hosts`. */
  readonly from: string;
  /** Name or ID of the server's service. */
  readonly to: string;
  /** Ports and protocol, such as `5432`, `53/udp` or `ping`. Default: all traffic. */
  readonly ports?: string | undefined;
}

/** Result for the part of the traffic that one rule decides. */
export interface RuleOutcome {
  readonly networks: readonly string[];
  /** Ports and protocols of this part, such as `5432/tcp` and `ping`. */
  readonly traffic: readonly string[];
  readonly isAllowed: boolean;
  /** Deciding rule. Absent if no rule matches, which allows the traffic. */
  readonly rule?: string;
  /** Less specific entries of the service's lists that match, too. */
  readonly beats: readonly string[];
  /** Result of the rules on trial. Absent if it equals the enforced result. */
  readonly trial?: { readonly isAllowed: boolean; readonly rule?: string };
}

/** Answer to a {@link RuleQuery}. */
export interface RuleCheck {
  /** `unreachable` if the client and the service share no network. */
  readonly result: 'allowed' | 'refused' | 'partly' | 'unreachable';
  readonly outcomes: readonly RuleOutcome[];
  /** Sentences that explain the result. */
  readonly explanation: readonly string[];
  /** Shell command that refuses allowed traffic, or allows any other. Absent if none is known. */
  readonly command?: string;
}
