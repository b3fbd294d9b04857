// Reads the data of an agent's dashboard without a browser.
import type { DashboardState } from '../../../src/protocol/dashboard-types.ts';
import type { LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';
import { Lines } from './lines.ts';

/** Returns the first state of the agent's stream that has all parts and satisfies `isWanted`. */
export async function dashboardStateWhen(
  lab: Lab,
  agent: LabAgent,
  isWanted: (state: DashboardState) => boolean,
): Promise<DashboardState> {
  const url = new URL((await agent.weft('dashboard', '--quiet')).stdout.trim());
  const child = lab.spawn(agent.host, [
    ...['curl', '--silent', '--no-buffer', '--noproxy', '*', '--max-time', '120'],
    ...['--oauth2-bearer', url.hash.slice('#token='.length), new URL('/api/state', url).href],
  ]);
  const lines = new Lines(child);
  let state = {} as DashboardState;
  try {
    do state = { ...state, ...JSON.parse(await lines.until(/^\{/)) };
    while (!isWanted(state));
    return state;
  } catch (cause) {
    throw new Error(`The dashboard never had the state: ${JSON.stringify(state.usage)}`, { cause });
  } finally {
    child.kill();
  }
}

/** Returns the latest samples of a service or task. A missing sample is NaN. */
export function latestUsage(
  { usage }: DashboardState,
  kind: 'services' | 'tasks',
  key: string,
): { readonly cpus: number; readonly megabytes: number } {
  const { cpus, memoryBytes } = new Map(usage[kind]).get(key) ?? {};
  return { cpus: cpus?.at(-1) ?? Number.NaN, megabytes: (memoryBytes?.at(-1) ?? Number.NaN) / 1e6 };
}
