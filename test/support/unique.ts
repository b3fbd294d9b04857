// Names and numbers that differ between tests which run side by side, also in other checkouts.
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:net';

/** Ports below those that Linux gives to clients and to port 0, which start at 32768. */
const PORTS = { first: 23_500, last: 23_999 };

/** Returns a part for the name of a resource. No result may depend on its value. */
export function uniqueHex(bytes: number): string {
  return randomBytes(bytes).toString('hex');
}

/**
 * Reserves the lowest number of a range that no test in this network namespace has. The lock is an
 * abstract socket, which the kernel frees when the process ends.
 */
export async function reserveNumber(kind: string, first: number, last: number): Promise<number> {
  for (let number = first; number <= last; number += 1) {
    try {
      await once(createServer().listen(`\0weft-test-${kind}-${number}`).unref(), 'listening');
      return number;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EADDRINUSE') throw error;
    }
  }
  throw new Error(`Cannot reserve a ${kind}: other tests have all from ${first} to ${last}`);
}

/** Reserves a TCP and UDP port, which stays closed until the caller binds it. */
export function reservePort(): Promise<number> {
  return reserveNumber('port', PORTS.first, PORTS.last);
}
