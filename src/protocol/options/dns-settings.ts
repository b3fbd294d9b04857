import { formatHostPort, isIpAddress, splitHostPort } from '../../core/net/ip.ts';
import { isImageReference } from '../docker/image-syntax.ts';
import { type ProxySetting, SECRET_NAME, SETTING_GATE } from './proxy-setting.ts';

/** Last release with the command line of lego 4, which Debian has too. */
export const LEGO_IMAGE = 'goacme/lego:v4.35.2';

const DOMAIN = /^(?:[a-z0-9-]{1,63}\.)*(?!\d+$)[a-z0-9-]{1,63}$/;
const DNS_PORT = 53;

/** Returns the parser of a list with commas, which needs at least one item. */
function listOf(
  parse: (item: string) => string | undefined,
): (text: string) => string[] | undefined {
  return (text) => {
    const items = text.split(',').map((item) => parse(item.trim()));
    return items.every((item) => item !== undefined) ? items : undefined;
  };
}

/** Spells a domain as the routes do: in lower case, in Punycode, and without a final dot. */
function parseDomain(text: string): string | undefined {
  const name = /[/:?#@\\%]/.test(text) ? undefined : URL.parse(`http://${text}`)?.hostname;
  return DOMAIN.exec(name?.replace(/\.$/, '') ?? '')?.[0];
}

function parseResolver(text: string): string | undefined {
  try {
    const { host, port } = splitHostPort(text, DNS_PORT);
    return isIpAddress(host) ? formatHostPort(host, port) : undefined;
  } catch {
    return undefined;
  }
}

/** Settings of the challenge DNS-01. */
export const DNS_SETTINGS = {
  DnsProvider: {
    label: 'weft.acme-dns-provider',
    flag: '--dns-provider <name>',
    expected: 'the name of a provider of lego, such as cloudflare',
    parse: (text) => (/^[a-z0-9][a-z0-9-]{0,63}$/.test(text) ? text : undefined),
    help: 'Validate names by DNS-01, with this provider of lego',
    gate: SETTING_GATE,
  },
  DnsSecret: {
    label: 'weft.acme-dns-secret',
    flag: '--dns-secret <secret>',
    ...SECRET_NAME,
    help: "Secret with the provider's variables, as lines NAME=VALUE",
    gate: SETTING_GATE,
  },
  DnsDomains: {
    label: 'weft.acme-dns-domain',
    flag: '--dns-domain <domain>',
    isList: true,
    expected: 'domains such as example.com, without "*."',
    parse: listOf(parseDomain),
    help: 'Use DNS-01 only for these domains and the names below them, instead of all names',
    gate: SETTING_GATE,
  },
  DnsResolvers: {
    label: 'weft.acme-dns-resolver',
    flag: '--dns-resolver <address>',
    isList: true,
    expected: 'addresses such as 192.0.2.53 or [2001:db8::53]:5353',
    parse: listOf(parseResolver),
    help: "Resolvers in which lego finds a name's zone, instead of the node's",
    gate: SETTING_GATE,
  },
  DnsImage: {
    label: 'weft.acme-dns-image',
    flag: '--dns-image <image>',
    expected: `an image such as ${LEGO_IMAGE}`,
    parse: (text) => (isImageReference(text) ? text : undefined),
    help: `Image with sh and lego 4, instead of ${LEGO_IMAGE}`,
    gate: SETTING_GATE,
  },
} as const satisfies Record<string, ProxySetting>;
