import { AddressWords } from '../../core/net/address-words.ts';
import { parseCidrOrIp } from '../../core/net/cidr.ts';
import { GATEWAY_BRIDGE_CLIENT } from '../../core/net/client-stand-in.ts';
import { SubnetWords } from '../../core/net/subnet-map.ts';
import { HTTP_PROXY_NAME } from '../../protocol/options/http-routes.ts';
import {
  EPHEMERAL_PORT_MIN,
  type FlowJudge,
  FlowParties,
  type Judgment,
  NO_RULE,
} from '../../routing-mesh/connections/flow-judge.ts';
import { type Endpoint, JOINING_SERVICE, type Network } from '../../vxlan/fdb.ts';
import {
  type AddressPool,
  type CompiledNetwork,
  type RuleChange,
  RuleQuestion,
  RuleTable,
} from './rule-table.ts';

type AnyNetwork = Network<unknown, unknown>;
type AnyEndpoint = Endpoint<unknown, unknown>;

const GATEWAY_BRIDGE_POOL = new SubnetWords(parseCidrOrIp(GATEWAY_BRIDGE_CLIENT));

/** Judge that applies the traffic rules to the flows of one packet thread. */
export class RuleJudge implements FlowJudge {
  generation = 0;
  hasRules = false;
  readonly #networks: ReadonlyMap<number, AnyNetwork>;
  readonly #table = new RuleTable();
  readonly #question = new RuleQuestion();
  readonly #reversed = new FlowParties();
  /** IPv6 addresses of the clients. The map is BOUNDED by the number of endpoints. */
  readonly #words6 = new WeakMap<AnyEndpoint, AddressWords>();
  /** True if the current flow was allowed before. */
  #isOpen = false;

  /** @param networks - FDBs by VNI, which give each address its service. */
  constructor(networks: ReadonlyMap<number, AnyNetwork>) {
    this.#networks = networks;
  }

  apply(change: RuleChange): void {
    this.#table.apply(change);
    this.hasRules = !this.#table.isEmpty;
    this.generation += 1;
  }

  judge(flow: FlowParties, judgment: Judgment, isOpen = false): void {
    if (!this.hasRules) return;
    this.#isOpen = isOpen;
    // A sender can choose ports that make its segment look like a reply. Such a segment passes only
    // if the sender may open the flow itself. The real client's next segment restores a lost entry.
    if (flow.isReversed) {
      this.#judgeDirection(this.#reverse(flow), judgment);
      if (!judgment.isAllowed) {
        postpone(judgment);
        return;
      }
      judgment.reset();
    } else if (isOpen && hasUncertainClient(flow)) {
      // Either end may have opened the connection, so a rule against either end resets it.
      this.#judgeDirection(this.#reverse(flow), judgment);
      if (!judgment.isAllowed && !judgment.isPending) return;
      judgment.reset();
    }
    this.#judgeDirection(flow, judgment);
  }

  /** Returns the flow that the guessed server would have opened. */
  #reverse(flow: FlowParties): FlowParties {
    const reversed = this.#reversed;
    reversed.scope = flow.scope;
    reversed.protocol = flow.protocol;
    reversed.client.copy(flow.server);
    reversed.server.copy(flow.client);
    reversed.serverPort = flow.clientPort;
    return reversed;
  }

  #judgeDirection(flow: FlowParties, judgment: Judgment): void {
    const table = this.#table;
    const scope = this.#scopeOf(flow);
    const network = table.network(scope);
    const fdb = this.#networks.get(scope);
    if (network === undefined || fdb === undefined) return;
    const target = fdb.find(flow.server);
    const server =
      target === undefined ? table.serviceAt(flow.server) : table.service(target.serviceId);
    // The switch delivers by MAC, so a frame for a foreign address could still reach any task.
    if (target === undefined && server === undefined) {
      postpone(judgment);
      return;
    }
    if (network.trial === undefined && server?.hasRules !== true) return;

    const isClientKnown = this.#describeClient(flow, fdb, network);
    const isKnown = isClientKnown && (server !== undefined || this.#hasNoService(target));
    const rule = network.decide(this.#question, server, false);
    // Gossip and the session race. A party that is still unknown may turn out to be allowed.
    if (rule?.allows === false && !isKnown) {
      postpone(judgment);
      return;
    }
    judgment.isAllowed = rule?.allows !== false;
    judgment.rule = rule?.number ?? NO_RULE;
    if (!judgment.isAllowed || !isKnown) return;
    const trial = network.decide(this.#question, server, true);
    if (trial?.allows === false) judgment.trialRule = trial.number;
  }

  /** Returns the server's network. A held client of a published port or route has not reached it yet. */
  #scopeOf({ scope, server, isFromHost }: FlowParties): number {
    const isPublished = isFromHost && this.#table.isOnIngress(server);
    if (!isPublished && this.#networks.get(scope)?.hasOutsideClients !== true) return scope;
    return this.#table.serviceAt(server)?.publishedVni ?? scope;
  }

  /** Fills the question. Returns false if the client's endpoint or service is not known yet. */
  #describeClient(flow: FlowParties, fdb: AnyNetwork, network: CompiledNetwork): boolean {
    const { client } = flow;
    const question = this.#question;
    question.protocol = flow.protocol;
    question.port = flow.serverPort;
    question.pool = network;
    // An outside client can claim any address, but never gets the rights of that address's task.
    const isOutside = flow.isFromHost || fdb.hasOutsideClients;
    const endpoint = isOutside ? undefined : fdb.find(client);
    if (endpoint !== undefined) {
      question.kind = 'endpoint';
      question.service = this.#table.service(endpoint.serviceId);
      question.address.setIpv4(endpoint.address | 0);
      question.address6.copy(this.#address6Of(endpoint) ?? question.address);
      return question.service !== undefined || this.#hasNoService(endpoint);
    }
    question.service = undefined;
    question.address.copy(client);
    this.#table.revealStandIn(question.address, network);
    question.address6.copy(question.address);
    const isHost = (flow.isFromHost || flow.isRouted) && this.#table.isOnIngress(client);
    if (!isHost && !isOutside && (network.contains(client) || client.isLinkLocal)) {
      question.kind = 'endpoint';
      return false;
    }
    question.kind = isHost ? 'host' : 'outside';
    question.pool = isHost ? this.#table.ingress : this.#outsidePoolOf(flow);
    return true;
  }

  #outsidePoolOf({ client, isFromHost, isOrigin }: FlowParties): AddressPool | undefined {
    if (GATEWAY_BRIDGE_POOL.contains(client)) return GATEWAY_BRIDGE_POOL;
    const vni = isFromHost ? undefined : this.#table.outsideVniOf(client);
    if (vni === undefined) return undefined;
    const pool = this.#table.network(vni);
    if (isOrigin) return pool;
    // A peer also routes the clients of published ports, whose own addresses may lie in that subnet.
    const serviceId = this.#networks.get(vni)?.find(client)?.serviceId ?? '';
    return this.#table.service(serviceId)?.name === HTTP_PROXY_NAME ? pool : undefined;
  }

  /** Checks for an endpoint without a service. Only a new flow waits for a container to join one. */
  #hasNoService(endpoint: AnyEndpoint | undefined): boolean {
    return endpoint?.serviceId === '' || (this.#isOpen && endpoint?.serviceId === JOINING_SERVICE);
  }

  /** Returns an endpoint's IPv6 address. Allocates only at the first call for an endpoint. */
  #address6Of(endpoint: AnyEndpoint): AddressWords | undefined {
    if (endpoint.address6 === undefined) return undefined;
    let words = this.#words6.get(endpoint);
    if (words === undefined) {
      words = AddressWords.of(endpoint.address6);
      this.#words6.set(endpoint, words);
    }
    return words;
  }
}

/** Checks for a guessed connection in which both ports, or neither, look like a client's. */
function hasUncertainClient({ isGuessed, clientPort, serverPort }: FlowParties): boolean {
  return isGuessed && clientPort >= EPHEMERAL_PORT_MIN === serverPort >= EPHEMERAL_PORT_MIN;
}

function postpone(judgment: Judgment): void {
  judgment.isAllowed = false;
  judgment.isPending = true;
}
