/** Docker's option that lists the VNIs of an overlay. A weft network has exactly one VNI. */
export const VNI_OPTION = 'com.docker.network.driver.overlay.vxlanid_list';

/**
 * Docker's option for an encrypted overlay. Its presence enables encryption, even with an empty
 * value.
 */
export const ENCRYPTED_OPTION = 'encrypted';

/** Docker's option for the MTU of a network. Managers refuse the option with an explanation. */
export const MTU_OPTION = 'com.docker.network.driver.mtu';

/** Option that lets hosts reach a network: `true` or `false`. The default is the cluster's setting. */
export const HOST_REACH_OPTION = 'weft.host-reach';

/** Driver options that a network can have. */
export const NETWORK_OPTIONS: readonly string[] = [ENCRYPTED_OPTION, HOST_REACH_OPTION, VNI_OPTION];

/** Values of {@link ENCRYPTED_OPTION}. */
export const ENCRYPTED_VALUES = ['', 'true'] as const;

/** Values of {@link HOST_REACH_OPTION}. */
export const HOST_REACH_VALUES = ['true', 'false'] as const;
