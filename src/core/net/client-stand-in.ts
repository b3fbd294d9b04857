/**
 * First octet of the address that stands for a client whose own address lies in the subnet of the
 * ingress network or of its task. The other three octets are the client's. The range is reserved
 * (RFC 1112, section 4), so no machine has such an address.
 */
export const STAND_IN_OCTET = 241;

/** Address of the clients on `docker_gwbridge`: the IPv4 dummy address (RFC 7600). */
export const GATEWAY_BRIDGE_CLIENT = '192.0.0.8';
