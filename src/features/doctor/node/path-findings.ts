// Explains the failed tests between nodes. Each step takes the symptoms for which it has a cause.

import { shellCommand } from '../../../core/shell-words.ts';
import { TUNNEL_OFFLOADS } from '../../../dataplane/fast-path/bpf/probe-frame.ts';
import type { DoctorCode } from '../../../protocol/doctor-codes.ts';
import { type FirewallDrop, unusedPathTo } from '../../../protocol/messages/doctor-examination.ts';
import type { SurveyedNode, TestedPath } from './doctor-facts.ts';
import {
  type Draft,
  groupsOf,
  type HostProblem,
  listNames,
  listWords,
  mergeProblems,
} from './finding-words.ts';
import { firewallProblems, lookupDrops, ruleKey } from './firewall-findings.ts';
import {
  describePaths,
  gossipBytesOf,
  groupSymptoms,
  type Symptom,
  type SymptomGroup,
  symptomsOf,
} from './path-symptoms.ts';
import {
  isBehindRouter,
  pathsToPrivateNodes,
  privateAddressFinding,
  translationAdvice,
} from './site-findings.ts';

type NodeDraft = Draft<SurveyedNode>;

/** Kinds of predicted drops that can cause a kind of symptom. */
const CAUSES: Partial<Record<Symptom['kind'], readonly FirewallDrop['when'][]>> = {
  blocked: ['always', 'likely'],
  'no-direct-path': ['always', 'likely'],
  loss: ['sometimes'],
  size: ['large'],
};

/** Causes for which a node answers on no port. */
const SILENCES = {
  'agent-stopped': {
    text: 'no agent runs, or a firewall rejects all of its ports',
    command: 'systemctl start weft',
  },
  'agent-frozen': {
    text: 'the agent accepts connections but answers nothing, so it is frozen or overloaded',
    command: 'systemctl restart weft',
  },
  'ports-blocked': {
    text: "the host is up but answers on none of weft's ports, so a firewall drops them",
    command: 'weft doctor',
  },
  'node-unreachable': {
    text: 'nothing answers, so the host is down or cut off from the network',
    command: 'weft doctor',
  },
} as const;
/** Further cause of the silence of a host behind a router. */
const UNFORWARDED = ', or its router or security group drops the packets';

/** Features of a network card that turn an offload off, as ethtool(8) names them. */
const OFFLOAD_FEATURES = {
  checksum: ['tx-checksumming'],
  segmentation: ['tx-udp_tnl-segmentation', 'tx-udp_tnl-csum-segmentation'],
} as const;

/** Search for the causes of the failed tests between nodes. */
export class PathDiagnosis {
  readonly #nodes: readonly SurveyedNode[];
  readonly #paths: readonly TestedPath[];
  /** Symptoms without a known cause. */
  #open: readonly Symptom[];

  constructor(nodes: readonly SurveyedNode[], paths: readonly TestedPath[]) {
    this.#nodes = nodes;
    this.#paths = paths;
    this.#open = paths.flatMap(symptomsOf);
  }

  /** Dismisses the symptoms of nodes whose fault is known. Without `kinds`, dismisses all. */
  dismiss(nodes: readonly SurveyedNode[], kinds?: readonly Symptom['kind'][]): void {
    const known = new Set(nodes);
    this.#open = this.#open.filter(
      ({ from, to, kind }) =>
        !((known.has(from) || known.has(to)) && kinds?.includes(kind) !== false),
    );
  }

  findings(): NodeDraft[] {
    const causes = [
      ...this.#routes(),
      ...this.#firewalls(),
      ...this.#privateNodes(),
      ...this.#silentNodes(),
    ];
    const underlay = [
      ...this.#grouped('no-direct-path'),
      ...this.#grouped('blocked'),
      ...this.#grouped('size'),
    ];
    const losses = this.#grouped('loss');
    // Gossip, queries and the programs fail as a consequence of the faults above.
    const faults = [...causes, ...underlay, ...losses].filter(
      ({ severity }) => severity === 'fault',
    );
    this.dismiss(faults.flatMap(({ nodes }) => nodes));
    const queries = [...this.#grouped('query'), ...this.#grouped('late')];
    this.dismiss(queries.flatMap(({ nodes }) => nodes));
    const rest = [
      ...this.#grouped('small-mtu'),
      ...this.#grouped('unknown-peer'),
      ...this.#grouped('program'),
      ...this.#grouped('some-paths'),
      ...this.#offloads(),
    ];
    return [...causes, ...underlay, ...losses, ...queries, ...rest];
  }

  /** Dismisses the symptoms of both directions of some paths. */
  #dismissPairs(paths: readonly TestedPath[]): void {
    const pairs = new Set(paths.map(({ from, peer }) => pairOf(from, peer)));
    this.#open = this.#open.filter(({ from, to }) => !pairs.has(pairOf(from, to)));
  }

  /** Blames the sender's card for each offload that fails. */
  #offloads(): NodeDraft[] {
    const problems = TUNNEL_OFFLOADS.flatMap((offload) => {
      const symptoms = this.#open.filter(({ kind }) => kind === offload);
      return groupsOf(symptoms, ({ from }) => from).map(([{ from: node }]) => {
        const device = node.examination?.host.underlay?.device ?? 'DEVICE';
        const features = OFFLOAD_FEATURES[offload];
        const text = `the fast path's TCP packets are lost if they need the ${offload} offload of ${device} (${features.join(', ')}), so traffic takes the slower userspace path; the likely cause is the card or its driver, or else a filter that inspects tunnels`;
        const command = shellCommand([
          'ethtool',
          '-K',
          device,
          ...features.flatMap((one) => [one, 'off']),
        ]);
        return { severity: 'warning', code: 'tunnel-offload', text, command, node } as const;
      });
    });
    return mergeProblems(problems);
  }

  #routes(): NodeDraft[] {
    const failing = new Set(this.#open.map(({ from, to }) => pairOf(from, to)));
    const faulty = this.#paths.filter(
      (one) => one.route && failing.has(pairOf(one.from, one.peer)),
    );
    this.#dismissPairs(faulty);
    return mergeProblems(
      groupsOf(faulty, ({ from, route }) => `${from.id} ${route}`).map((same) => ({
        ...routeProblem(same),
        node: same[0].from,
      })),
    );
  }

  /** Names the rules whose predicted drops a test has confirmed, and those of published ports. */
  #firewalls(): NodeDraft[] {
    const confirmed = new Map<SurveyedNode, Map<string, boolean>>();
    this.#open = this.#open.filter((symptom) => {
      const causes = causesOf(symptom);
      for (const { node, drop } of causes) {
        const rules = confirmed.get(node) ?? new Map<string, boolean>();
        const isFault = rules.get(ruleKey(drop.rule)) === true || symptom.isFastPath !== true;
        confirmed.set(node, rules.set(ruleKey(drop.rule), isFault));
      }
      return causes.length === 0;
    });
    const problems = this.#nodes.flatMap((node) =>
      groupsOf(dropsOn(node), ({ rule }) => ruleKey(rule)).flatMap((drops) => {
        const isFault = confirmed.get(node)?.get(ruleKey(drops[0].rule));
        // No test passes the forward hook, so only a certain drop counts there.
        const shown = drops.filter((drop) => {
          if (isBetweenNodes(drop)) return isFault !== undefined;
          return node.isSelected && (drop.role === 'resolver' || drop.when === 'always');
        });
        const isSlowOnly = isFault === false && shown.every(isBetweenNodes);
        const severity = isSlowOnly ? ('warning' as const) : ('fault' as const);
        return firewallProblems(shown).map((problem) => ({ ...problem, severity, node }));
      }),
    );
    return mergeProblems(problems);
  }

  #privateNodes(): NodeDraft[] {
    const unexplained = this.#open.filter(({ kind }) => kind === 'blocked' || kind === 'query');
    const targets = new Set(unexplained.map(({ to }) => to));
    const paths = pathsToPrivateNodes(this.#paths).filter(({ peer }) => targets.has(peer));
    this.#dismissPairs(paths);
    return groupsOf(paths, ({ peer }) => peer).map(privateAddressFinding);
  }

  #silentNodes(): NodeDraft[] {
    const unexplained = new Set(
      this.#open.filter(({ kind }) => kind === 'blocked' || kind === 'late').map(({ to }) => to),
    );
    const silent = groupsOf(this.#paths, ({ peer }) => peer).flatMap((paths) => {
      const [{ peer: node }] = paths;
      const code = node.examination === undefined ? silenceOf(paths) : undefined;
      return code === undefined || !unexplained.has(node) ? [] : { node, code };
    });
    this.dismiss(silent.map(({ node }) => node));
    const cutOff = silent.filter(({ code }) => code === 'node-unreachable');
    if (cutOff.length > 1 && cutOff.length === this.#nodes.length - 1) {
      const nodes = this.#nodes.filter(({ isSelf }) => isSelf);
      const text = `${listNames(nodes)} reaches none of the other nodes, so either their hosts are down, or its own link or network is.`;
      const command = 'ip -brief link && ip route';
      return [{ severity: 'fault', code: 'node-isolated', nodes, text: `Node ${text}`, command }];
    }
    return mergeProblems(
      silent.map(({ node, code }) => {
        const { text, command } = SILENCES[code];
        const more = code === 'node-unreachable' && isBehindRouter(node) ? UNFORWARDED : '';
        return { severity: 'fault', node, code, text: text + more, command };
      }),
    );
  }

  #grouped(kind: Symptom['kind']): NodeDraft[] {
    const symptoms = this.#open.filter((one) => one.kind === kind);
    // A test that knows the direction overrules a test that does not.
    const keyOf = ({ from, to, port }: Symptom): string => `${pairOf(from, to)} ${port}`;
    const certain = new Set(symptoms.filter(({ isEitherWay }) => !isEitherWay).map(keyOf));
    const distinct = symptoms.filter((one) => !one.isEitherWay || !certain.has(keyOf(one)));
    return groupSymptoms(distinct, this.#nodes.length).map(groupFinding);
  }
}

function dropsOn({ examination }: SurveyedNode): FirewallDrop[] {
  return examination ? [...examination.host.drops, ...lookupDrops(examination.member)] : [];
}

function isBetweenNodes({ role }: FirewallDrop): boolean {
  return role === 'client' || role === 'server';
}

/** Returns a key that is equal for both directions between two nodes. */
function pairOf(a: SurveyedNode, b: SurveyedNode): string {
  return [a.id, b.id].sort().join(' ');
}

function routeProblem(paths: readonly [TestedPath, ...TestedPath[]]): HostProblem {
  const [{ from, peer, route, directAddress = peer.address }] = paths;
  const peers = listNames(paths.map((path) => path.peer));
  if (route === 'missing') {
    const command = shellCommand(['ip', 'route', 'get', directAddress]);
    return { severity: 'fault', code: 'no-route', text: `no route leads to ${peers}`, command };
  }
  const device = from.examination?.host.underlay?.device;
  return {
    severity: 'fault',
    code: 'rp-filter',
    text: `strict reverse path filtering drops the packets of ${peers} on ${device}, because the route back uses another interface`,
    command: shellCommand(['sysctl', '-w', `net/ipv4/conf/${device}/rp_filter=2`]),
  };
}

/** Returns the predicted drops on both hosts that can cause a symptom. */
function causesOf(symptom: Symptom): { node: SurveyedNode; drop: FirewallDrop }[] {
  const { kind, from, to, port, isEitherWay, needsOwnPort } = symptom;
  const dropsOf = (node: SurveyedNode, peer: SurveyedNode, role: FirewallDrop['role']) =>
    (node.examination?.host.drops ?? [])
      .filter((drop) => isEitherWay || drop.role === role)
      .filter((drop) =>
        kind === 'no-direct-path'
          ? drop.peers.some((one) => one === peer.id || one === unusedPathTo(peer.id))
          : drop.port === port && drop.peers.includes(peer.id),
      )
      .filter(({ when }) => CAUSES[kind]?.includes(when))
      .map((drop) => ({ node, drop }));
  const ofRequest = [...dropsOf(from, to, 'client'), ...dropsOf(to, from, 'server')];
  return needsOwnPort && ofRequest.length === 0 ? dropsOf(from, to, 'server') : ofRequest;
}

/** Classifies a node by all paths to that node. Returns undefined if its agent has answered. */
function silenceOf(paths: readonly TestedPath[]): keyof typeof SILENCES | undefined {
  const hasAnswered = ({ isGossipUdpOpen, data, clock }: TestedPath): boolean =>
    isGossipUdpOpen === true || data?.state === 'open' || clock !== undefined;
  if (paths.some(hasAnswered)) return undefined;
  const states = new Set(paths.map(({ gossipTcp }) => gossipTcp.state));
  if (states.has('open')) {
    const isLate = paths.some(({ queryFailure }) => queryFailure?.code === 'timeout');
    return isLate ? 'agent-frozen' : undefined;
  }
  if (states.has('refused')) return 'agent-stopped';
  return paths.some(({ claimants }) => claimants?.length) ? 'ports-blocked' : 'node-unreachable';
}

/** Describes symptoms that no fact of the hosts explains. */
function groupFinding(group: SymptomGroup): NodeDraft {
  const { centers: nodes, symptoms } = group;
  const [first] = symptoms;
  const where = describePaths(group);
  const values = symptoms.map(({ value = 0 }) => value);
  const fault = (code: DoctorCode, text: string, words: readonly string[]): NodeDraft => ({
    severity: symptoms.every(({ isFastPath }) => isFastPath) ? 'warning' : 'fault',
    code,
    nodes,
    text,
    command: shellCommand(words),
  });
  const device = nodes[0]?.examination?.host.underlay?.device;
  switch (first.kind) {
    case 'blocked': {
      const { text, words } = describeBlock(group, device);
      return fault('port-blocked', text, words);
    }
    case 'no-direct-path': {
      const text = `No direct path works ${where}, although the hosts share a site, and their router has no hairpin NAT. No rule on the hosts explains it, so allow weft's ports between the local addresses in the security group or the switch.`;
      const local = first.to.localAddress ?? first.to.address;
      return {
        ...fault('no-direct-path', text, ['tcpdump', '-ni', device ?? 'any', 'host', local]),
        runOn: [first.from],
      };
    }
    case 'size':
    case 'small-mtu':
      return sizeFinding(group);
    case 'loss': {
      const percent = Math.round((100 * values.reduce((sum, one) => sum + one)) / values.length);
      const text = `The network loses about ${percent} % of the packets ${where}.`;
      return fault('packet-loss', text, [
        'ip',
        '-s',
        '-s',
        'link',
        'show',
        ...(device ? [device] : []),
      ]);
    }
    case 'checksum':
    case 'segmentation':
    case 'program': {
      const text = `The fast path's packets are lost ${where} although ${first.port} is open, so traffic takes the slower userspace path.`;
      const route = ['ip', 'route', 'get', first.directAddress ?? first.to.address];
      return { ...fault('fast-path-lost', text, route), runOn: [first.from] };
    }
    case 'some-paths': {
      const text = `Packets to ${first.port} are lost ${where} for some source ports, so traffic takes the slower userspace path. One of several equal paths (ECMP, bond) filters the port or has a smaller MTU.`;
      return {
        ...fault('fast-path-lost', text, [
          'ip',
          'route',
          'get',
          'fibmatch',
          first.directAddress ?? first.to.address,
        ]),
        runOn: [first.from],
      };
    }
    case 'query':
      return fault('query-failed', `Queries ${where} fail: ${first.reason}.`, ['weft', 'status']);
    case 'late': {
      const text = `Queries ${where} time out although the port is open, so an agent is overloaded.`;
      return { ...fault('agent-slow', text, ['top', '-b', '-n', '1']), severity: 'warning' };
    }
    case 'unknown-peer': {
      const text = `Gossip has not established the data path ${where}, although the ports are open.`;
      return fault('gossip-split', text, ['weft', 'gossip', 'members']);
    }
  }
}

/** Names the likely filter of blocked ports. `device` is undefined for an unexamined host. */
function describeBlock(group: SymptomGroup, device: string | undefined) {
  const { centers, symptoms } = group;
  const ports = symptoms.map(({ port }) => port).sort();
  const blocked = `Packets to ${listWords(ports)} are blocked ${describePaths(group)}`;
  const isRouted = symptoms.some(({ to, directAddress }) => !directAddress && isBehindRouter(to));
  const filter = isRouted ? 'a router or a security group' : 'a firewall in the network';
  if (device === undefined) {
    const text = `${blocked}, by ${filter} or by a rule on ${listNames(centers)}.`;
    return { text, words: ['weft', 'doctor'] };
  }
  const filters = new Set(ports.map((port) => port.replace(/(\d+)\/(\w+)/, '$2 port $1')));
  const text = `${blocked}, probably by ${filter}, because no rule on the hosts explains it.${isRouted ? translationAdvice(symptoms) : ''}`;
  return { text, words: ['tcpdump', '-ni', device, [...filters].join(' or ')] };
}

/** Describes paths that drop large packets. */
function sizeFinding(group: SymptomGroup): NodeDraft {
  const { centers: nodes, symptoms } = group;
  const [{ kind, to }] = symptoms;
  const bytes = symptoms.reduce((least, { value = least }) => Math.min(least, value), Infinity);
  const senders = symptoms.map(({ from }) => from);
  // TCP follows the smaller MTU of its two ends, but gossip follows only the sender's MTU.
  const ends = kind === 'size' ? [...nodes, ...senders] : senders;
  const runOn = bytes < gossipBytesOf(to) ? ends : nodes;
  const devices = new Set(runOn.flatMap((node) => node.examination?.host.underlay?.device ?? []));
  const [device = 'DEVICE'] = devices.size === 1 ? devices : [];
  const command = shellCommand(['ip', 'link', 'set', device, 'mtu', `${bytes}`]);
  const lost = `Packets of more than ${bytes} bytes are lost ${describePaths(group)} without an ICMP error`;
  const [severity, effect] =
    kind === 'size'
      ? (['fault', 'so TCP connections between the hosts hang'] as const)
      : ([
          'warning',
          'because the receiving interface has a smaller MTU, which delays gossip',
        ] as const);
  return { severity, code: 'mtu', nodes, text: `${lost}, ${effect}.`, command, runOn };
}
