import { macOfIpv4, parseCidr, parseIpv4 } from '../../../src/core/net/address.ts';
import { AddressWords } from '../../../src/core/net/address-words.ts';
import { parseIp, parseIpv6 } from '../../../src/core/net/ip.ts';
import { PROTO_TCP } from '../../../src/core/net/packet.ts';
import { RuleBook } from '../../../src/dataplane/rules/rule-book.ts';
import { RuleCompiler } from '../../../src/dataplane/rules/rule-compiler.ts';
import { RuleJudge } from '../../../src/dataplane/rules/rule-judge.ts';
import { RuleNames } from '../../../src/dataplane/rules/rule-names.ts';
import type { RuleChange } from '../../../src/dataplane/rules/rule-table.ts';
import { traitsOf } from '../../../src/protocol/network-traits.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
} from '../../../src/protocol/session-protocol.ts';
import { FlowParties, Judgment } from '../../../src/routing-mesh/connections/flow-judge.ts';
import { Endpoint, Network } from '../../../src/vxlan/fdb.ts';
import { HTTP_NETWORK, NETWORKS } from './sample-cluster.ts';

/** Judge of a packet thread, with the control thread's compiler and the FDBs of {@link NETWORKS}. */
export class JudgeRig {
  readonly names: RuleNames = new RuleNames();
  readonly #fdbs = new Map(
    [...NETWORKS, HTTP_NETWORK].map(({ vni, subnet, gateway, ...marks }) => [
      vni,
      new Network<unknown, unknown>(vni, {
        subnet: parseCidr(subnet),
        gateway: parseIpv4(gateway),
        hasOutsideClients: traitsOf(marks).hasOutsideClients,
      }),
    ]),
  );
  readonly judge: RuleJudge = new RuleJudge(this.#fdbs);
  readonly #compiler = new RuleCompiler(this.names);

  /** Compiles assignments, and returns the change that the judge received. */
  assign(
    services: readonly ServiceAssignment[],
    networks: readonly NetworkAssignment[] = NETWORKS,
  ): RuleChange | undefined {
    const change = this.#compiler.change(new RuleBook(services, networks));
    if (change !== undefined) this.judge.apply(structuredClone(change));
    return change;
  }

  /** Adds the endpoint 10.0.INDEX.HOST, fd00:INDEX::HOST. An empty name means no service. */
  place(name: string, index: number, host: number, serviceId: string = name && `id-${name}`): void {
    const address = parseIpv4(`10.0.${index}.${host}`);
    const address6 = parseIpv6(`fd00:${index}::${host}`);
    const names = { address, address6, mac: macOfIpv4(address), serviceId };
    this.#fdbs.get(4096 + index)?.set(new Endpoint(names, { port: {} }));
  }

  /** Judges a flow. Returns `pending`, or the verdict with the names of its rules. */
  ask(client: string, server: string, more: Partial<FlowParties> = {}, isOpen = false): string {
    const judgment = new Judgment();
    this.judge.judge(flowOf(client, server, more), judgment, isOpen);
    const { isPending, isAllowed, rule, trialRule } = judgment;
    if (isPending) return 'pending';
    const trial = this.names.nameOf(trialRule);
    const words = [
      isAllowed ? 'allow' : 'deny',
      this.names.nameOf(rule),
      trial && `trial ${trial}`,
    ];
    return words.filter(Boolean).join(' ');
  }
}

/** Returns a flow on the server's network, by default to TCP port 80. */
export function flowOf(
  client: string,
  server: string,
  more: Partial<FlowParties> = {},
): FlowParties {
  const index = Number(/^(?:10\.0\.|fd00:)(\d)/.exec(server)?.[1]);
  const flow = new FlowParties();
  flow.client.copy(AddressWords.of(parseIp(client)));
  flow.server.copy(AddressWords.of(parseIp(server)));
  return Object.assign(flow, { scope: 4096 + index, protocol: PROTO_TCP, serverPort: 80 }, more);
}
