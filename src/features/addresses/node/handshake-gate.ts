import type { Scope } from '../../../core/scope.ts';
import { Serial } from '../../../core/serial.ts';
import { changeNftElements } from '../../../io/nftables/nft-elements.ts';
import { readNftTable } from '../../../io/nftables/nft-reader.ts';
import { baseChain, block, renderTable } from '../../../io/nftables/nft-syntax.ts';
import { NftTable } from '../../../io/nftables/nft-table.ts';
import { findPlaces, type Place, type WantedAddress } from './address-places.ts';

const TABLE = 'weft-handshakes';
/** Longest block. The kernel enforces it too, in case the agent crashes. */
const BLOCK_SECONDS = 30;

/**
 * Keeps a restarted node out of the handshakes at floating addresses that a standby may take.
 * Clients still send their SYNs here, and repeat them to the next holder. That node's conntrack
 * would reject the rest of a handshake that this node has answered. No method rejects.
 */
export class HandshakeGate {
  readonly #scope: Scope;
  readonly #table: NftTable;
  readonly #serial = new Serial();
  /** Places of the blocked addresses. The map is BOUNDED by the assignments. */
  #blocked = new Map<string, Place>();

  constructor(scope: Scope, runDir: string) {
    this.#scope = scope;
    this.#table = new NftTable(TABLE, `${runDir}/handshakes.nft`);
    scope.defer(() => this.#admitAll());
  }

  /** Drops SYNs and SYN-ACKs on the links of `addresses`, and replaces an earlier agent's block. */
  block(addresses: readonly WantedAddress[]): Promise<void> {
    return this.#inTurn(async () => {
      this.#blocked = await findPlaces(addresses);
      if (this.#blocked.size > 0) {
        this.#scope.after(BLOCK_SECONDS * 1_000, () => void this.#admitAll());
        await this.#table.load(renderGate(this.#blocked));
      } else if (await readNftTable('inet', TABLE)) await this.#table.remove();
    });
  }

  admit(addresses: readonly string[]): Promise<void> {
    return this.#inTurn(async () => {
      const changes = addresses.flatMap((address) => {
        const place = this.#blocked.get(address);
        if (place === undefined) return [];
        this.#blocked.delete(address);
        return { verb: 'delete', set: setOf(address, place), elements: [address] } as const;
      });
      if (changes.length === 0) return;
      // Netlink acts sooner than `nft`. If it fails, as for expired elements, the whole block ends.
      await changeNftElements(TABLE, changes).catch(() => this.#blocked.clear());
      if (this.#blocked.size === 0) await this.#table.remove();
    });
  }

  #admitAll(): Promise<void> {
    return this.admit([...this.#blocked.keys()]);
  }

  async #inTurn(step: () => Promise<void>): Promise<void> {
    await this.#serial.run(step).catch((error: unknown) => {
      this.#scope.log.warn({ error: String(error) }, `cannot update table inet ${TABLE}`);
    });
  }
}

function setOf(address: string, { index }: Place): string {
  return `${address.includes(':') ? 'ip6' : 'ip'}-link${index}`;
}

/** Only the link of an address is blocked: this host always serves its own containers. */
function renderGate(places: ReadonlyMap<string, Place>): string {
  const sets: string[] = [];
  const rules: string[] = [];
  for (const [name, group] of Map.groupBy(places, (entry) => setOf(...entry))) {
    const [address, { index }] = group[0] as [string, Place];
    const [header, type] = address.includes(':') ? ['ip6', 'ipv6_addr'] : ['ip', 'ipv4_addr'];
    const elements = `elements = { ${group.map(([one]) => one).join(', ')} }`;
    sets.push(block(`set ${name}`, [`type ${type}`, `timeout ${BLOCK_SECONDS}s`, elements]));
    const handshake = `tcp flags & syn == syn ct original ${header} daddr @${name}`;
    rules.push(`iif ${index} ${handshake} drop`, `oif ${index} ${handshake} drop`);
  }
  const hook = baseChain('forward', 'filter hook forward priority filter', rules);
  return renderTable(TABLE, [...sets, hook]);
}
