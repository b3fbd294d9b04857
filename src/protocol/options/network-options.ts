import { type OptionRow, oneOf } from './option.ts';
import { DENY_BY_DEFAULT_OPTION } from './traffic-rules.ts';

export const VNI_OPTION = 'com.docker.network.driver.overlay.vxlanid_list';
export const ENCRYPTED_OPTION = 'encrypted';
export const HOST_REACH_OPTION = 'weft.host-reach';
export const FAST_PATH_OPTION = 'fast-path';
export const MULTICAST_OPTION = 'weft.multicast';
export const MULTICAST_RATE_OPTION = 'weft.multicast-rate';
/** Docker's option for the MTU of a network. weft stores the option, but finds the MTU itself. */
export const MTU_OPTION = 'com.docker.network.driver.mtu';

const MULTICAST_RATE_DEFAULT = 10_000;
const MULTICAST_RATE_MAX = 1_000_000;
const MULTICAST_RATES = `copies per second, from 1 to ${MULTICAST_RATE_MAX}`;

/** Usual values of the network option `encrypted`. Any other value enables encryption, too. */
export const ENCRYPTED_VALUES: readonly string[] = ['', 'true'];
export const DENY_BY_DEFAULT_SYNTAX = oneOf('true', 'false', 'trial');

export interface NetworkOption extends OptionRow {
  readonly choices?: readonly string[];
  /** Names the use of the option in the refusal of its gate. */
  readonly action?: (network: string) => string;
}

export const NETWORK_OPTION_ROWS: readonly NetworkOption[] = [
  {
    label: ENCRYPTED_OPTION,
    expected: 'any value, or none',
    help: 'Encrypt the traffic between nodes',
    gate: undefined,
  },
  {
    label: FAST_PATH_OPTION,
    ...oneOf('auto', 'off'),
    default: 'auto',
    help: 'Forward established flows in the kernel',
    gate: undefined,
  },
  {
    label: DENY_BY_DEFAULT_OPTION,
    ...DENY_BY_DEFAULT_SYNTAX,
    default: 'false',
    help: 'Refuse every flow that no rule allows; a trial only counts these flows',
    gate: { feature: 'traffic-rules', isNeeded: (text) => text !== 'false', checkedBy: 'record' },
    action: (network) => `make network ${network} deny by default`,
  },
  {
    label: HOST_REACH_OPTION,
    ...oneOf('true', 'false'),
    help: "Allow hosts to reach this network, whatever the cluster's setting is",
    gate: undefined,
  },
  {
    label: MULTICAST_OPTION,
    ...oneOf('true', 'false'),
    default: 'false',
    help: 'Carry multicast',
    gate: { feature: 'multicast', isNeeded: (text) => text === 'true' },
    action: (network) => `enable multicast on network ${network}`,
  },
  {
    label: MULTICAST_RATE_OPTION,
    expected: MULTICAST_RATES,
    default: String(MULTICAST_RATE_DEFAULT),
    help: 'Limit the copies that a node makes for one multicast sender',
    // It is valid only together with multicast, which has a gate.
    gate: undefined,
  },
  {
    label: VNI_OPTION,
    expected: '1 to 16777215',
    help: 'VNI of the network; the first of a list counts',
    gate: undefined,
  },
];

/** Driver options that have an effect on a network. */
export const NETWORK_OPTIONS: readonly string[] = NETWORK_OPTION_ROWS.map(({ label }) => label);

/** Label that marks the Docker networks that the agent created for tasks and must later remove. */
export const TASK_NETWORK_LABEL = 'weft.made-for-tasks';

/**
 * Checks whether a network option is an unknown option of weft, or a misspelling of `encrypted`.
 * Such an option is refused, because a warning would leave the network open or in plaintext.
 */
export function isMistypedOption(name: string): boolean {
  return !NETWORK_OPTIONS.includes(name) && /^weft\.|^encr|cry?pt|^deny.?by/i.test(name);
}

type Options = Readonly<Record<string, string | undefined>>;

export interface MulticastSettings {
  /** Maximum rate of the copies that a node makes for one sender. */
  readonly copiesPerSecond: number;
}

/** Returns the settings of valid options, or undefined for a network without multicast. */
export function multicastOf(options: Options = {}): MulticastSettings | undefined {
  if (options[MULTICAST_OPTION] !== 'true') return undefined;
  return { copiesPerSecond: Number(options[MULTICAST_RATE_OPTION] ?? MULTICAST_RATE_DEFAULT) };
}

/** Describes the valid values of a network option if `value` is not one of them. */
export function networkOptionProblem(
  name: string,
  value: string,
  options: Options,
): string | undefined {
  const row = NETWORK_OPTION_ROWS.find(({ label }) => label === name);
  if (row?.choices?.includes(value) === false) return `expected ${row.expected}`;
  if (name !== MULTICAST_RATE_OPTION) return undefined;
  if (!/^[1-9]\d*$/.test(value) || Number(value) > MULTICAST_RATE_MAX) {
    return `expected ${MULTICAST_RATES}`;
  }
  if (options[MULTICAST_OPTION] === 'true') return undefined;
  return `expected no rate without ${MULTICAST_OPTION}=true`;
}
