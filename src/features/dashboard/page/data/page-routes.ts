// Converts between the pages of the dashboard and the fragments of their URLs.

/** Page of the dashboard. A node's `name` is its id or its host name. */
export type Route =
  | { readonly page: 'overview' | 'traffic' }
  | { readonly page: 'service' | 'node'; readonly name: string }
  | { readonly page: 'refused'; readonly from: string; readonly to: string; readonly port: string }
  | { readonly page: 'flows'; readonly q: string };

/** Returns the fragment of a page, such as `#/service?name=web`. */
export function hrefOf({ page, ...parameters }: Route): string {
  const query = String(new URLSearchParams(parameters));
  return page === 'overview' ? '#/' : `#/${page}${query && `?${query}`}`;
}

/** Parses a fragment. An unknown fragment leads to the overview. */
export function parseRoute(fragment: string): Route {
  const [, page, query] = /^#\/(\w+)\??(.*)$/.exec(fragment) ?? [];
  const parameters = new URLSearchParams(query);
  const get = (name: string): string => parameters.get(name) ?? '';
  switch (page) {
    case 'service':
    case 'node':
      return { page, name: get('name') };
    case 'refused':
      return { page, from: get('from'), to: get('to'), port: get('port') };
    case 'traffic':
      return { page };
    case 'flows':
      return { page, q: get('q') };
    default:
      return { page: 'overview' };
  }
}
