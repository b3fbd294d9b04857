// Runs the real zones and responder in place of the DNS thread.
import { formatIp, type Ip } from '../../src/core/net/ip.ts';
import { Responder } from '../../src/dns/responder.ts';
import type { ZoneChange, ZoneNetwork, ZoneNode } from '../../src/dns/zone.ts';
import { ZoneDiffer } from '../../src/dns/zone-differ.ts';
import { Zones } from '../../src/dns/zones.ts';
import type { DnsServer, DnsServerOptions } from '../../src/node/dns/server/dns-server.ts';
import type { DnsListen } from '../../src/node/dns/server/listen-set.ts';
import { query, summarize } from '../dns/queries.ts';
import { type Process, standIn, systemError, type World } from './world.ts';

/** Time for which a client's resolver waits for an absent server, and the interval of its tries. */
const TIMEOUT_MS = 30_000;
const RETRY_MS = 250;

interface Server {
  readonly agent: Process;
  /** Returns undefined unless the server listens on `gateway`. */
  answer(gateway: string, client: string, question: Uint8Array): readonly string[] | undefined;
}

/** Port 53 of a host. */
export class SimDns {
  readonly #world: World;
  #server: Server | undefined;

  constructor(world: World) {
    this.#world = world;
  }

  serve(agent: Process, { beforeStart }: DnsServerOptions): DnsServer {
    const [zones, differ] = [new Zones(), new ZoneDiffer()];
    const responder = new Responder(zones, this.#world.random);
    const apply = (changes: Iterable<ZoneChange>) => {
      for (const change of changes) zones.apply(change);
    };
    let listens: readonly DnsListen[] = [];
    const server = standIn<DnsServer>({
      setNetwork: (network: ZoneNetwork) => apply(differ.set(network)),
      removeNetwork: (id: string) => apply(differ.remove(id)),
      setNodes: (nodes: ZoneNode[]) => zones.apply({ kind: 'nodes', nodes }),
      setVisible: (address: Ip, networkIds: string[]) =>
        zones.apply({ kind: 'asker', address, networkIds }),
      listen: (wanted: readonly DnsListen[]) => {
        listens = wanted;
      },
      prepare: () => beforeStart?.(),
      listening: () => [],
      counters: () => undefined,
      close: async () => {
        listens = [];
      },
    });
    responder.onTasks = (service) => agent.after(0, () => server.onTasks(service));
    const answer: Server['answer'] = (gateway, address, question) => {
      const { scope } = listens.find((one) => formatIp(one.address) === gateway) ?? {};
      if (scope === undefined) return undefined;
      const reaction = responder.react(question, {
        scope,
        address,
        transport: 'tcp',
        port: 40_000,
      });
      const { answers = [] } = reaction.kind === 'answer' ? summarize(reaction.bytes) : {};
      return answers.map((record) => record.split(' ')[2]!);
    };
    this.#server = { agent, answer };
    return server;
  }

  /** Resolves a name for the task that has `address` on the network of `gateway`. */
  async resolve(gateway: string, address: string, name: string, family: 4 | 6) {
    const question = query(name, { type: family === 4 ? 'a' : 'aaaa' });
    for (let waitedMs = 0; waitedMs < TIMEOUT_MS; waitedMs += RETRY_MS) {
      const { agent, answer } = this.#server ?? {};
      const isThere = agent?.isDead === false && agent.backlog === undefined;
      const addresses = isThere ? answer!(gateway, address, question) : undefined;
      if (addresses?.length === 0) throw systemError('ENOTFOUND');
      if (addresses !== undefined) return addresses;
      await this.#world.sleep(RETRY_MS);
    }
    throw systemError('ETIMEOUT');
  }
}
