import { readdirSync } from 'node:fs';
import type { Scope } from '../../core/scope.ts';
import { watchInterfaces } from '../../io/routing/interface-watch.ts';
import { INTERFACES_MAX, isGuestInterface } from '../../protocol/options/port-restrictions.ts';
import type { NodeDescription } from '../../protocol/session-protocol.ts';

/** Directory with one entry per interface of this namespace, besides `all` and `default`. */
const INTERFACE_SETTINGS = '/proc/sys/net/ipv4/conf';
/** Delay between an event and the reading of the names. One reading covers a burst of events. */
const READ_DELAY_MS = 1_000;

/** Names of this host's interfaces, with which the managers compare `on=` of published ports. */
export class InterfaceNames {
  #names = readNames();

  constructor(scope: Scope, onChanged: () => void) {
    const reading = scope.loop('names of the interfaces', () => {
      const before = this.#names;
      this.#names = readNames();
      if (`${this.#names}` !== `${before}`) onChanged();
    });
    scope.defer(watchInterfaces(() => reading.wake(READ_DELAY_MS)));
  }

  /** Field of the node's description. */
  get described(): Pick<NodeDescription, 'interfaces'> {
    return this.#names === undefined ? {} : { interfaces: this.#names };
  }
}

/** Lists the names. Returns undefined if they are too many or unreadable. */
function readNames(): string[] | undefined {
  try {
    const names = readdirSync(INTERFACE_SETTINGS).filter(
      (name) => name !== 'all' && name !== 'default' && !isGuestInterface(name),
    );
    return names.length > INTERFACES_MAX ? undefined : names.sort();
  } catch {
    return undefined; // The names serve only warnings, so a lack of descriptors must not end the agent.
  }
}
