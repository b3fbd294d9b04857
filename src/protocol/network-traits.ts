// Properties of the three kinds of networks: those of users, the ingress network, and the HTTP proxy's.

/** Fields of a network's record or assignment that give its kind. */
export interface NetworkMarks {
  readonly ingress: boolean;
  readonly isHttp?: true;
}

export interface NetworkTraits {
  /** Present unless users may attach services and containers. */
  readonly reserved?: {
    /** Completes the refusal of a container. */
    readonly reason: string;
    readonly serviceRefusal: (name: string) => string;
  };
  /** True if services and endpoints have DNS names on the network. */
  readonly hasNames: boolean;
  /** True if endpoints cannot open flows to each other, and only one service may use the VIPs. */
  readonly isIsolated: boolean;
  /** True if the backends of its VIPs see the network's endpoints as clients from outside. */
  readonly hasOutsideClients: boolean;
  /** True if its VIPs are those of the services' HTTP routes, which have no IPv6 side. */
  readonly hasRouteVips: boolean;
  /** True if weft chooses all settings. */
  readonly isManaged: boolean;
  /** Returns the steps that give the network another subnet. */
  readonly renumbering: (name: string) => string;
}

const OF_USERS: NetworkTraits = {
  hasNames: true,
  isIsolated: false,
  hasOutsideClients: false,
  hasRouteVips: false,
  isManaged: false,
  renumbering: (name) =>
    `remove the network, and run "weft network create --subnet SUBNET ${name}"`,
};

const OF_INGRESS: NetworkTraits = {
  ...OF_USERS,
  reserved: {
    reason: 'the routing mesh is on it, and nothing else',
    serviceRefusal: (name) =>
      `Service cannot be explicitly attached to the ingress network "${name}"`,
  },
  hasNames: false,
  renumbering: (name) =>
    `remove the network, and run "weft network create --ingress --subnet SUBNET ${name}"`,
};

const OF_PROXY: NetworkTraits = {
  reserved: {
    reason: "it is only for the HTTP proxy's routes",
    serviceRefusal: (name) =>
      `Cannot attach a service to network ${name}: expected a route, such as --http shop.example.com:3000`,
  },
  hasNames: false,
  isIsolated: true,
  hasOutsideClients: true,
  hasRouteVips: true,
  isManaged: true,
  renumbering: () => 'remove the HTTP routes, run "weft http disable", join, and add them again',
};

export function traitsOf({ ingress, isHttp }: NetworkMarks): NetworkTraits {
  if (ingress) return OF_INGRESS;
  return isHttp ? OF_PROXY : OF_USERS;
}
