import { DENY_BY_DEFAULT_OPTION } from './traffic-rules.ts';

/** Docker's option that lists the VNIs of an overlay. A weft network has exactly one VNI. */
export const VNI_OPTION = 'com.docker.network.driver.overlay.vxlanid_list';

/**
 * Docker's option for an encrypted overlay. Its presence enables encryption, even with an empty
 * value.
 */
export const ENCRYPTED_OPTION = 'encrypted';

/** Docker's option for the MTU of a network. weft stores the option, but finds the MTU itself. */
export const MTU_OPTION = 'com.docker.network.driver.mtu';

/**
 * Network option that lets the hosts themselves reach an overlay: `true` or `false`. The default is
 * the cluster's setting.
 */
export const HOST_REACH_OPTION = 'weft.host-reach';

/** Network option that keeps a network's packets off the fast path: `off`. The default is `auto`. */
export const FAST_PATH_OPTION = 'fast-path';

/** Network option that enables multicast: `true` or `false`. The default is `false`. */
export const MULTICAST_OPTION = 'weft.multicast';

/** Network option that limits the copies per second that a node makes for one multicast sender. */
export const MULTICAST_RATE_OPTION = 'weft.multicast-rate';
const MULTICAST_RATE_DEFAULT = 10_000;
const MULTICAST_RATE_MAX = 1_000_000;

/** Driver options that have an effect on a network. */
export const NETWORK_OPTIONS: readonly string[] = [
  ENCRYPTED_OPTION,
  FAST_PATH_OPTION,
  DENY_BY_DEFAULT_OPTION,
  HOST_REACH_OPTION,
  MULTICAST_OPTION,
  MULTICAST_RATE_OPTION,
  VNI_OPTION,
];

/** Usual values of the network option `encrypted`. Any other value enables encryption, too. */
export const ENCRYPTED_VALUES = ['', 'true'] as const;

/** Accepted values of the network option `weft.host-reach`. */
export const HOST_REACH_VALUES = ['true', 'false'] as const;

/** Accepted values of the network option `fast-path`. */
export const FAST_PATH_VALUES = ['auto', 'off'] as const;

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

/** Multicast settings of a network. */
export interface MulticastSettings {
  /** Maximum rate of the copies that a node makes for one sender. */
  readonly copiesPerSecond: number;
}

/** Returns the settings of valid options, or undefined for a network without multicast. */
export function multicastOf(options: Options = {}): MulticastSettings | undefined {
  if (options[MULTICAST_OPTION] !== 'true') return undefined;
  return { copiesPerSecond: Number(options[MULTICAST_RATE_OPTION] ?? MULTICAST_RATE_DEFAULT) };
}

/** Checks the multicast option `name`. Returns the expected value if the option is invalid. */
export function multicastProblem(name: string, options: Options): string | undefined {
  const value = options[name] ?? '';
  if (name === MULTICAST_OPTION && value !== 'true' && value !== 'false') {
    return 'expected "true" or "false"';
  }
  if (name !== MULTICAST_RATE_OPTION) return undefined;
  if (!/^[1-9]\d*$/.test(value) || Number(value) > MULTICAST_RATE_MAX) {
    return `expected copies per second, from 1 to ${MULTICAST_RATE_MAX}`;
  }
  if (options[MULTICAST_OPTION] === 'true') return undefined;
  return `expected no rate without ${MULTICAST_OPTION}=true`;
}
