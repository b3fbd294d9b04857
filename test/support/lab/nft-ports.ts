import type { Lab, LabHost } from './lab.ts';

/** Checks whether `port` is a value in the nftables rules, sets or maps of a host. */
export async function hasNftPort(lab: Lab, host: LabHost, port: number): Promise<boolean> {
  const { stdout } = await lab.exec(host, ['nft', '--json', 'list', 'ruleset']);
  return valuesOf(JSON.parse(stdout)).includes(port);
}

/** Fields whose numbers the kernel chooses. */
const KERNEL_FIELDS = ['handle', 'counter', 'expires'];

function valuesOf(json: unknown): unknown[] {
  if (typeof json !== 'object' || json === null) return [json];
  return Object.entries(json).flatMap(([key, value]) =>
    KERNEL_FIELDS.includes(key) ? [] : valuesOf(value),
  );
}
