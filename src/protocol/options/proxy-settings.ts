import { ACME_SETTINGS } from './acme-settings.ts';
import { DNS_SETTINGS } from './dns-settings.ts';
import { oneOf, type Syntax } from './option.ts';
import { toRestriction } from './port-restrictions.ts';
import { type ProxySetting, SETTING_GATE } from './proxy-setting.ts';

const SUBNETS: Syntax<readonly string[]> = {
  expected: 'addresses or subnets such as 10.0.0.0/8',
  parse: (text) => {
    try {
      const { from } = toRestriction(text.split(/[\s,]+/).filter(Boolean), []);
      return from.length > 0 ? from : undefined;
    } catch {
      return undefined;
    }
  },
};

/** Settings that are part of HAProxy's configuration, so a change replaces the proxy's tasks. */
export const CONFIG_SETTINGS = {
  TrustedProxies: {
    label: 'weft.http-trusted-proxy',
    flag: '--trusted-proxy <subnet>',
    isList: true,
    ...SUBNETS,
    help: 'Believe the X-Forwarded headers of these clients, such as a CDN',
    gate: SETTING_GATE,
  },
  ProxyProtocol: {
    label: 'weft.http-proxy-protocol',
    flag: '--proxy-protocol <subnet>',
    isList: true,
    ...SUBNETS,
    help: 'Expect the PROXY protocol from these clients, such as a load balancer',
    gate: SETTING_GATE,
  },
  AccessLog: {
    label: 'weft.http-access-log',
    flag: '--access-log',
    ...oneOf('on', 'off'),
    default: 'off',
    help: "Log every request, besides the proxy's own errors",
    gate: SETTING_GATE,
  },
} as const satisfies Record<string, ProxySetting>;

/** Flags, fields of the API and labels of `weft http enable` derive from these rows. */
export const PROXY_SETTINGS = { ...ACME_SETTINGS, ...DNS_SETTINGS, ...CONFIG_SETTINGS };

export type SettingField = keyof typeof PROXY_SETTINGS;

/** Returns an object with a value for each setting's field. */
export function mapSettings<T>(
  convert: (row: ProxySetting, field: SettingField) => T,
): Record<SettingField, T> {
  const fields = Object.keys(PROXY_SETTINGS) as SettingField[];
  const entries = fields.map((field) => [field, convert(PROXY_SETTINGS[field], field)]);
  return Object.fromEntries(entries);
}
