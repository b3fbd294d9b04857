import { runCommand } from '../../../io/process.ts';
import { FIREWALL_PROGRAMS } from '../../../protocol/messages/doctor-examination.ts';
import type { ModelTable } from './firewall-model.ts';
import { iptablesModel } from './iptables-model.ts';
import { nftablesModel } from './nftables-model.ts';

/** Names of weft's own nftables tables. */
const OWN_TABLE = /^weft(-|$)/;

/** Reads other programs' active tables of one family. Omits a program that is missing or fails. */
export async function readFirewalls(isIpv6: boolean): Promise<readonly ModelTable[]> {
  const programs = FIREWALL_PROGRAMS.filter((name) => name.startsWith(isIpv6 ? 'ip6' : 'ipt'));
  const [native, ...saved] = await Promise.all([
    readNftables().catch(() => []),
    // Without a table name, these programs list only loaded tables, and load no kernel module.
    ...programs.map(async (program) =>
      iptablesModel(program, await runCommand([`${program}-save`]).catch(() => '')),
    ),
  ]);
  // nft also lists the tables of iptables-nft, but without the details of their matches.
  const isSaved = ({ family, table, chains }: ModelTable): boolean =>
    saved
      .flat()
      .filter((one) => one.program.endsWith('-nft') && one.family === family && one.table === table)
      .some((one) => [...chains.keys()].every((name) => one.chains.has(name)));
  return [...native.filter((table) => !isSaved(table)), ...saved.flat()];
}

async function readNftables(): Promise<readonly ModelTable[]> {
  const ruleset: unknown = JSON.parse(await runCommand(['nft', '--json', 'list', 'ruleset']));
  const foreign = nftablesModel(ruleset).filter(({ table }) => !OWN_TABLE.test(table));
  if (foreign.length === 0) return [];
  // The JSON of nftables 1.0.6 has garbage in place of a table's flags.
  const text = await runCommand(['nft', '--terse', 'list', 'ruleset']);
  const dormant = Array.from(
    text.matchAll(/^table (.+) \{.*\n\tflags .*dormant/gm),
    (one) => one[1],
  );
  return foreign.filter(({ family, table }) => !dormant.includes(`${family} ${table}`));
}
