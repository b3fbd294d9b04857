import { LocalApiError } from '../../../node/common/local-api-error.ts';

interface AliasedService {
  readonly name: string;
  readonly names?: readonly { readonly networkId: string; readonly aliases?: readonly string[] }[];
}

/**
 * Finds the service that a client's DNS query for `name` finds, such as `shop_db` for `db`. As in
 * DNS, the first network with a match decides, and there a name outranks an alias.
 *
 * @param networkIds - Networks of the client, in order.
 * @throws {LocalApiError} if several services have the alias
 */
export function serviceSeenFrom<Service extends AliasedService>(
  networkIds: readonly string[],
  name: string,
  services: readonly Service[],
): Service | undefined {
  const isName = (one: string): boolean => one.toLowerCase() === name.toLowerCase();
  for (const id of networkIds) {
    const namesOf = ({ names }: Service) => names?.find(({ networkId }) => networkId === id);
    const named = services.find((service) => isName(service.name) && namesOf(service));
    if (named !== undefined) return named;
    const aliased = services.filter((service) => namesOf(service)?.aliases?.some(isName));
    // A removed service that still has tasks may share its name with a new one.
    const all = [...new Set(aliased.map((service) => service.name))];
    if (all.length === 1) return aliased[0];
    if (all.length > 1) {
      const reason = `it may be ${all.join(' or ')}`;
      throw new LocalApiError(400, `Cannot identify ${JSON.stringify(name)}: ${reason}`);
    }
  }
  return undefined;
}
