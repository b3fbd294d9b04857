import type { ManagerPart } from '../../../manager/manager-part.ts';
import type { AcmeClient, NameCheck } from '../../../protocol/pki/acme.ts';
import { AcmeOrders } from './acme-orders.ts';

/** Returns the part that orders the proxy's certificates. */
export function acmePart(client: AcmeClient, checkName: NameCheck): ManagerPart {
  return { name: 'acme', lead: (term) => new AcmeOrders(term, client, checkName) };
}
