# IP address of the node that initializes the weft cluster. All other nodes join that address.
# Use the node's entry in `outerAddresses` or else its first InternalIP, or the address of a manager
# outside Kubernetes.
manager: ''
# Name of a ConfigMap whose key "manager" holds that address. Applies if `manager` is empty.
managerConfigMap: ''
# Addresses of further managers, in the form of `manager`. Two make the cluster survive the loss of
# one. Nodes with these addresses are promoted, and new nodes join through any of them.
extraManagers: []
# External etcd for the cluster state. Without one, several managers run the image's etcd.
# Applies when the cluster is initialized, or while its only manager has the state in a file.
etcd:
  # Client URLs, such as https://192.0.2.8:2379.
  endpoints: []
  # Prefix of the cluster's keys. Empty selects weft/.
  prefix: ''
  # Name of a Secret with the keys ca.crt, tls.crt and tls.key. Every node can read it, so delete it
  # once the cluster uses etcd: the managers keep a copy.
  tlsSecret: ''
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
# Services, and hold at least a /24 or a /64. Applies only when the cluster is initialized.
addressPools:
  - 10.213.0.0/16
# all, between-sites or per-network. Empty selects the default of `weft init`.
# Applies only when the cluster is initialized.
encryption: ''
# UDP port of VXLAN. The fast path uses the next port. Calico occupies weft's usual 4789.
# Applies only when the cluster is initialized.
dataPathPort: 14789
# TCP and UDP port of gossip. MetalLB occupies weft's usual 7946.
# A node keeps the port with which it has entered the cluster.
gossipPort: 17946
# True lets each agent list and watch pods, so that it follows their readiness. False gives weft no
# rights in the API: a pod then gets connections whenever it listens, a pod that missed weft is
# neither attached nor reported, and a bad release of weft reaches all nodes.
watchPods: true
# Bits of packet and conntrack marks that weft may use: 3 to 8 adjacent ones, in quotes. Empty selects
# '0xff000000', which overlaps the bits of Calico and Cilium.
markMask: ''
# trace, debug, info, warn, error, fatal or silent.
logLevel: info
# Further flags of `weft agent`, such as --packet-threads=2.
extraArgs: []

cni:
  # k3s, rke2 or microk8s: replaces the next two defaults by the directories of that distribution.
  preset: ''
  # Directories in which the nodes' container runtime finds plugins and network configurations.
  binDir: /opt/cni/bin
  confDir: /etc/cni/net.d
  # True chains the plugin even if the other plugins are not in `binDir`. Only for CRI-O with several
  # plugin directories: a wrong `binDir` then stops all new pods.
  trustBinDir: false
  # True makes `uninstall` keep the plugin's files. CRI-O needs them to delete the pods that exist.
  keepPlugin: false
  resources:
    requests:
      cpu: 10m
      memory: 64Mi

metrics:
  # True serves the metrics on each node's InternalIP instead of loopback, without authentication.
  # A --metrics-addr in `extraArgs` wins.
  enabled: false
  port: 9477
  # These two objects need the Prometheus Operator. Give them the labels that your Prometheus selects.
  podMonitor:
    # True scrapes each node every 15 s.
    enabled: false
    labels: {}
    # Labels of all series, such as `cluster: production`, or another `job`.
    targetLabels: {}
  prometheusRule:
    # True creates the alerts. One release per Prometheus is enough.
    enabled: false
    labels: {}
  # ConfigMap with the Grafana dashboard. Without labels, it gets `grafana_dashboard: "1"`.
  dashboard:
    enabled: false
    labels: {}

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
# Time for which a new pod must be ready before the old pod of its node ends. The pods of the
# earlier nodes must first work for about as long.
minReadySeconds: 10

# True replaces the agents by pods that remove weft from their nodes. Run `helm uninstall` afterwards.
uninstall: false
# True makes `uninstall` also delete /var/lib/weft, including the manager's cluster state.
purge: false
