import { AGENT_ROUTES, MANAGER_ROUTES } from '../../src/protocol/api-routes.ts';
import type { ApiRoutes } from '../../src/protocol/route.ts';
import { placeOf } from '../api/operations.ts';

/** Returns the table of the routes that weft adds to the Docker Engine API. */
export function generate(): string {
  const rows = [...rowsOf(AGENT_ROUTES, 'agent'), ...rowsOf(MANAGER_ROUTES, 'leader')];
  return ['| route | served by | purpose |', '|---|---|---|', ...rows].join('\n');
}

function rowsOf(routes: ApiRoutes, server: string): string[] {
  return Object.values(routes).map(
    (route) => `| \`${placeOf(route).join(' ')}\` | ${server} | ${route.summary} |`,
  );
}
