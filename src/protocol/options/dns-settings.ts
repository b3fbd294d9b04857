import { type ProxySetting, SECRET_NAME, SETTING_GATE } from './proxy-setting.ts';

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
} as const satisfies Record<string, ProxySetting>;
