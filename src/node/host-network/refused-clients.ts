import type { Loop, Scope } from '../../core/scope.ts';
import type { RefusedClient } from '../../io/nftables/published-port-table.ts';

/** Interval between reads of the refused clients. nftables keeps each client for three intervals. */
const READ_INTERVAL_MS = 1_000;

export interface RefusedClientsDeps {
  /** Lists the clients that restricted ports have refused in the last seconds. */
  readonly read: () => Promise<readonly RefusedClient[]>;
  readonly refused: (client: RefusedClient) => void;
  readonly scope: Scope;
}

/** Reporter of the clients that restricted ports refuse. Packet threads never see those clients. */
export class RefusedClients {
  readonly #deps: RefusedClientsDeps;
  /** Clients of the last read. The set is BOUNDED by the sizes of the nftables sets. */
  #known: ReadonlySet<string> = new Set();
  readonly #reads: Loop;
  #isWanted = false;

  constructor(deps: RefusedClientsDeps) {
    this.#deps = deps;
    this.#reads = deps.scope.loop('refused clients', async () => {
      if (!this.#isWanted) return;
      this.#reads.wake(READ_INTERVAL_MS);
      await this.#read().catch((error: unknown) => {
        deps.scope.log.debug({ error: String(error) }, 'cannot read refused clients');
      });
    });
  }

  watch(isWanted: boolean): void {
    this.#isWanted = isWanted;
    if (isWanted) this.#reads.wake(READ_INTERVAL_MS);
  }

  async #read(): Promise<void> {
    const clients = new Map(
      (await this.#deps.read()).map((one) => {
        const { port, address, sourcePort } = one;
        return [`${port.protocol} ${address} ${sourcePort} ${port.publishedPort}`, one];
      }),
    );
    for (const [key, client] of clients) if (!this.#known.has(key)) this.#deps.refused(client);
    this.#known = new Set(clients.keys());
  }
}
