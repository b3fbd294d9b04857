import type { OptionRow, Syntax } from './option.ts';

/** Value of a setting that removes its label. */
export const NO_SETTING = 'none';

/**
 * Setting of `weft http enable`, which a label of the proxy's service stores as text. Its key in a
 * table is its field in the API. A flag without a value gives `on`, and its `--no-` form `off`.
 */
export interface ProxySetting extends OptionRow, Syntax<unknown> {
  readonly flag: string;
  /** True if the flag may be repeated. The label then has the values with commas between them. */
  readonly isList?: true;
}

/** Gate of settings that only the leader reads. */
export const SETTING_GATE = { feature: 'http-options' } as const;

export const SECRET_NAME: Syntax<string> = {
  expected: 'the name of a secret',
  parse: (text) => (/^[a-zA-Z0-9][\w.-]{0,63}$/.test(text) ? text : undefined),
};
