import type { ManagerPart } from '../../../manager/manager-part.ts';
import { floatingAddressesOf, floatingRanges } from '../../../manager/objects/floating-index.ts';
import { addressRoutes } from './address-routes.ts';
import { ADDRESS_FIELD, checkOwnAddresses, resolveAddresses } from './floating-allocation.ts';
import { FloatingAssignments, floatingWarnings } from './floating-assignments.ts';

/** Floating addresses and their pools. */
export const FLOATING: ManagerPart = {
  name: 'floating',
  lead: ({ state }) => new FloatingAssignments(state),
  routes: addressRoutes,
  admit: (draft, spec, before) => ({ fields: resolveAddresses(draft, spec, before ?? {}) }),
  verify: (view, service) => checkOwnAddresses(view, service, ADDRESS_FIELD),
  *inUse(view) {
    const [first] = floatingRanges(view);
    if (first !== undefined) yield { feature: 'floating-addresses', user: first.holder };
    for (const { device } of [...floatingAddressesOf(view), ...view.all('address-pools')]) {
      if (device === undefined) continue;
      yield { feature: 'address-interfaces', user: `floating addresses on ${device}` };
    }
  },
  warnings: floatingWarnings,
};
