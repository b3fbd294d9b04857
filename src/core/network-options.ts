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

/** Driver options that have an effect on a network. */
export const NETWORK_OPTIONS: readonly string[] = [
  ENCRYPTED_OPTION,
  FAST_PATH_OPTION,
  DENY_BY_DEFAULT_OPTION,
  HOST_REACH_OPTION,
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
