/** systemd-resolved's stub listeners. They serve the host and may forward queries to weft. */
const STUBS: ReadonlySet<string> = new Set(['127.0.0.53', '127.0.0.54']);

/** Settings from a `resolv.conf` file (resolv.conf(5)). */
export interface ResolvConf {
  /** Addresses from the `nameserver` lines of resolv.conf, not validated. */
  readonly nameservers: readonly string[];
  readonly search: readonly string[];
  readonly options: readonly string[];
}

/** Parses a `resolv.conf` file. Ignores unknown lines, as libc does. */
export function parseResolvConf(text: string): ResolvConf {
  const nameservers: string[] = [];
  const options: string[] = [];
  let search: readonly string[] = [];
  for (const line of text.split('\n')) {
    const [keyword, ...values] = line
      .replace(/[#;].*$/, '')
      .trim()
      .split(/\s+/);
    if (keyword === 'nameserver') nameservers.push(...values.slice(0, 1));
    else if (keyword === 'options') options.push(...values);
    else if (keyword === 'search' || keyword === 'domain') search = values; // In resolv.conf, the last `search` or `domain` line wins.
  }
  return { nameservers, search, options };
}

/** Checks for only systemd-resolved stubs. Another file then lists the real resolvers. */
export function hasOnlyStubs({ nameservers }: ResolvConf): boolean {
  return nameservers.length > 0 && nameservers.every((address) => STUBS.has(address));
}
