import { type ProxySetting, SECRET_NAME, SETTING_GATE } from './proxy-setting.ts';

/** Settings of the ACME account. */
export const ACME_SETTINGS = {
  AcmeEabKid: {
    label: 'weft.acme-eab-kid',
    flag: '--acme-eab-kid <id>',
    expected: 'the key ID that the CA has given',
    parse: (text) => (/^[!-~]{1,256}$/.test(text) ? text : undefined),
    help: 'Key ID of the external account at the CA',
    gate: SETTING_GATE,
  },
  AcmeEabSecret: {
    label: 'weft.acme-eab-secret',
    flag: '--acme-eab-secret <secret>',
    ...SECRET_NAME,
    help: 'Secret with the HMAC key of the external account, in base64url',
    gate: SETTING_GATE,
  },
} as const satisfies Record<string, ProxySetting>;
