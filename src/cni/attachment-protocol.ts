/**
 * Routes through which the CNI plugin attaches containers to networks. The agent serves them on its
 * socket, on every node. The file has only types and constants, because the plugin must start fast.
 *
 * A failure has the body `{ message }` and one of these statuses:
 * - 400: a field is invalid, or the network accepts no containers
 * - 404: the network, the namespace or the attachment does not exist
 * - 409: an address, a port or an interface name is taken, or a check found a difference
 * - 503: the request may succeed later. `Retry-After` marks an agent that is starting or stopping.
 */

export const ATTACHMENT_PATHS = {
  /**
   * `GET` returns all {@link Attachment}s of the node. The optional parameter `containerId` selects
   * one container, and waits for that container's pending requests.
   */
  list: '/weft/attachments',
  /** `POST` takes an {@link AttachRequest}, and returns the {@link Attachment}. Idempotent. */
  attach: '/weft/attachments/attach',
  /** `POST` takes an {@link AttachmentSelector}, and returns 204, also if nothing matches. */
  detach: '/weft/attachments/detach',
  /**
   * `POST` takes an {@link AttachmentKey}, and compares the kernel's state with the attachment.
   * Returns the {@link Attachment} if both agree.
   */
  check: '/weft/attachments/check',
  /** `POST` takes a {@link PruneRequest}, and returns the removed {@link Attachment}s. */
  prune: '/weft/attachments/prune',
  /**
   * `GET` returns 204 if the node can attach containers. The optional parameter `network` names a
   * network that must accept containers.
   */
  ready: '/weft/attachments/ready',
} as const;

/** Identity of an attachment, as in the CNI specification. */
export interface AttachmentKey {
  /** `name` of the CNI configuration. */
  readonly cniNetwork: string;
  readonly containerId: string;
  /** Name of the interface that weft creates in the container. */
  readonly ifName: string;
}

/** One interface of a container, or all its interfaces if `ifName` is absent. */
export interface ContainerSelector {
  readonly containerId: string;
  readonly ifName?: string;
}

/** Attachments of one container under one CNI configuration. */
export interface AttachmentSelector extends ContainerSelector {
  readonly cniNetwork: string;
}

/** Port of this node that leads to the container. */
export interface PortMapping {
  readonly protocol: 'tcp' | 'udp';
  readonly hostPort: number;
  readonly containerPort: number;
  /** Only address of the host on which the port is open. `0.0.0.0` and `::` select one family. */
  readonly hostIp?: string;
}

export interface AttachRequest extends AttachmentKey {
  /** Absolute path of the container's network namespace. */
  readonly netnsPath: string;
  /** Name of an existing, attachable weft network. */
  readonly network: string;
  /** Name of the container, for DNS and for display. The default is the short container ID. */
  readonly name?: string;
  /** Further DNS names on the network. */
  readonly aliases?: readonly string[];
  /**
   * Labels `weft.service`, `weft.port` and `weft.weight`, which make the container a backend on
   * `network`. The agent ignores other labels. At most one interface of a container names a service.
   */
  readonly labels?: Readonly<Record<string, string>>;
  readonly portMappings?: readonly PortMapping[];
  /** Static addresses without a prefix length, at most one per family. */
  readonly addresses?: readonly string[];
  /**
   * True if another plugin provides the container's default route and name servers, as in a
   * Kubernetes pod. weft then adds no default route, and answers only the queries for its own names.
   */
  readonly isChained?: boolean;
}

export interface AttachedAddress {
  /** Address with its prefix length, such as `10.0.1.5/24`. */
  readonly address: string;
  readonly gateway: string;
}

/** Route that weft added to the container's main routing table. */
export interface AttachedRoute {
  /** Prefix, such as `0.0.0.0/0`. */
  readonly destination: string;
  readonly gateway: string;
  /** Metric of the route. The metric is high, so the default route of any other network wins. */
  readonly metric: number;
}

/** Settings for the container's resolv.conf. */
export interface AttachedDns {
  readonly nameservers: readonly string[];
  readonly search: readonly string[];
  readonly options: readonly string[];
}

/** Interface of a container on a weft network. */
export interface Attachment extends AttachmentKey {
  readonly netnsPath: string;
  readonly network: string;
  readonly name: string;
  readonly mac: string;
  readonly mtu: number;
  /** IPv4 address, followed by the IPv6 address on a dual-stack network. */
  readonly addresses: readonly AttachedAddress[];
  readonly routes: readonly AttachedRoute[];
  /** Absent for a chained container, and on a node that serves no DNS. */
  readonly dns?: AttachedDns;
  readonly portMappings: readonly PortMapping[];
  /** Service that the container's labels name. */
  readonly service?: string;
}

/** Request to remove all attachments of a CNI configuration, except those in `keep`. */
export interface PruneRequest {
  readonly cniNetwork: string;
  readonly keep: readonly ContainerSelector[];
}
