# IP address of the node that initializes the weft cluster. All other nodes join that address.
# Use the node's entry in `outerAddresses` or else its first InternalIP, or the address of a manager
# outside Kubernetes.
manager: ''
# Name of a ConfigMap whose key "manager" holds that address. Applies if `manager` is empty.
managerConfigMap: ''
# Name of the Secret whose key "token" holds the join token. Nodes wait until the Secret exists.
joinTokenSecret: weft-join-token
# Addresses that routers translate to the nodes' first InternalIP, by node name, such as
# `node1: 203.0.113.11`. A node without an entry advertises its InternalIP.
outerAddresses: {}

# The default is the name in the image archive. Set your registry, unless every node has imported the archive.
image:
  repository: localhost/weft
  # The default is the chart's appVersion.
  tag: ''
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Pools for the subnets of weft's networks. They must not overlap the ranges of nodes, pods and
# Services. Applies only when the cluster is initialized.
addressPools:
  - 10.213.0.0/16
# all, between-sites or per-network. Empty selects the default of `weft init`.
# Applies only when the cluster is initialized.
encryption: ''
# UDP port of VXLAN. The fast path uses the next port. Calico occupies weft's usual 4789.
# Applies only when the cluster is initialized.
dataPathPort: 14789
# TCP and UDP port of gossip. MetalLB occupies weft's usual 7946.
gossipPort: 17946
logLevel: info
# Further flags of `weft agent`, such as --metrics-addr=0.0.0.0:9477.
extraArgs: []

cni:
  # Directories in which the nodes' container runtime finds plugins and network configurations.
  binDir: /opt/cni/bin
  confDir: /etc/cni/net.d
  # True makes `uninstall` keep the plugin's files. CRI-O needs them to delete the pods that exist.
  keepPlugin: false
  resources:
    requests:
      cpu: 10m
      memory: 64Mi

# A CPU limit would delay packets, and a small request slows the takeover on a busy node. During an
# update, a node needs room for two pods.
resources:
  requests:
    cpu: 250m
    memory: 192Mi
priorityClassName: system-node-critical
nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - operator: Exists
podAnnotations: {}
# Time for which a new pod must be ready before the old pod of its node ends.
minReadySeconds: 10

# True replaces the agents by pods that remove weft from their nodes. Run `helm uninstall` afterwards.
uninstall: false
# True makes `uninstall` also delete /var/lib/weft, including the manager's cluster state.
purge: false
