import { parseResolvConf, type ResolvConf } from '../../dns/resolv-conf.ts';
import { DAEMON_CONFIG, listSetting } from './daemon-config.ts';

export type ResolverDefaults = Pick<ResolvConf, 'search' | 'options'>;

/**
 * Determines the search domains and resolver options that an engine gives to a container without its
 * own. The API does not report them. `read` reads a file of the engine, or returns undefined.
 *
 * @param argv - Command line of dockerd.
 */
export function resolverDefaults(
  argv: readonly string[],
  read: (path: string) => string | undefined,
): ResolverDefaults {
  const [configPath = DAEMON_CONFIG] = flagValues(argv, '--config-file');
  const config = read(configPath);
  const host = parseResolvConf(read('/etc/resolv.conf') ?? '');
  const setting = (flag: string, key: string, ofHost: readonly string[]): readonly string[] => {
    const values = [...flagValues(argv, flag), ...listSetting(config, key)];
    return values.length > 0 ? values : ofHost;
  };
  return {
    search: setting('--dns-search', 'dns-search', host.search),
    options: setting('--dns-opt', 'dns-opts', host.options),
  };
}

function flagValues(argv: readonly string[], flag: string): string[] {
  return argv.flatMap((word, index) => {
    if (word.startsWith(`${flag}=`)) return word.slice(flag.length + 1);
    return argv[index - 1] === flag ? word : [];
  });
}
