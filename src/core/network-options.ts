/** Docker's option that lists the VNIs of an overlay. A weft network has exactly one VNI. */
export const VNI_OPTION = 'com.docker.network.driver.overlay.vxlanid_list';

/**
 * Docker's option for an encrypted overlay. Its presence enables encryption, even with an empty
 * value.
 */
export const ENCRYPTED_OPTION = 'encrypted';

/**
 * Name of Docker's driver option for the MTU of a network. weft does not support this option and
 * rejects it.
 */
export const MTU_OPTION = 'com.docker.network.driver.mtu';

/**
 * Network option that lets the hosts themselves reach an overlay: `true` or `false`. The default is
 * the cluster's setting.
 */
export const HOST_REACH_OPTION = 'weft.host-reach';

/** Driver options that a network can have. */
export const NETWORK_OPTIONS: readonly string[] = [ENCRYPTED_OPTION, HOST_REACH_OPTION, VNI_OPTION];

/** Accepted values of the network option `encrypted`. */
export const ENCRYPTED_VALUES = ['', 'true'] as const;

/** Accepted values of the network option `weft.host-reach`. */
export const HOST_REACH_VALUES = ['true', 'false'] as const;
