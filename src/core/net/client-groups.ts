// All connections of the HTTP proxy have one source address. For the policy `client`, the proxy
// therefore hashes its clients into groups, and gives each group a range of source ports.

export const GROUP_PORTS = 512;
/** Number of the first group. The ports below its range are privileged. */
export const GROUP_MIN = 2;
export const GROUP_MAX = 127;
