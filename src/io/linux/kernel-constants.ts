// Constants of Linux that several files use. They are the same on x86-64 and arm64.

// Constants from asm-generic/fcntl.h, linux/sched.h, linux/memfd.h and linux/mman.h.
export const O_CLOEXEC = 0x8_0000;
export const CLONE_NEWNET = 0x4000_0000;
export const MFD_CLOEXEC = 1;
export const PROT_READ_WRITE = 3;
export const MAP_SHARED = 0x1;
export const MAP_FIXED = 0x10;

// Constants from sys/socket.h, asm-generic/socket.h and linux/in.h.
export const AF_UNIX = 1;
export const AF_INET = 2;
export const AF_INET6 = 10;
export const AF_NETLINK = 16;
export const SOCK_STREAM = 1;
export const SOCK_DGRAM = 2;
export const SOCK_RAW = 3;
export const SOCK_NONBLOCK = 0x800;
export const SOCK_CLOEXEC = 0x8_0000;
export const SOL_SOCKET = 1;
export const SO_SNDBUFFORCE = 32;
export const IPPROTO_TCP = 6;
export const IPPROTO_UDP = 17;
export const IPPROTO_RAW = 255;
/** Size and field offsets of `struct msghdr` on 64-bit systems. */
export const MSGHDR_BYTES = 56;
export const MSG_NAME_LENGTH = 8;
export const MSG_IOV = 16;
export const MSG_IOV_COUNT = 24;
export const MSG_CONTROL = 32;
export const MSG_CONTROL_LENGTH = 40;
export const MSG_FLAGS = 48;

// Constants from linux/netlink.h, rtnetlink.h, if_link.h, if.h and fib_rules.h.
export const NLM_F_REQUEST = 0x01;
export const RTM_NEWLINK = 16;
export const RTM_GETROUTE = 26;
export const IFF_UP = 0x1;
export const IFLA_ADDRESS = 1;
export const IFLA_IFNAME = 3;
export const RTA_DST = 1;
export const RTA_OIF = 4;
export const RTA_GATEWAY = 5;
export const RTA_PRIORITY = 6;
export const RTA_PREFSRC = 7;
export const RTA_METRICS = 8;
export const RTA_TABLE = 15;
export const RTA_VIA = 18;
export const RTAX_MTU = 2;
export const RTN_LOCAL = 2;
export const RTPROT_KERNEL = 2;
export const RT_SCOPE_LINK = 253;
export const FRA_SRC = 2;
export const FRA_IIFNAME = 3;
export const FRA_GOTO = 4;
export const FRA_PRIORITY = 6;
export const FRA_FWMARK = 10;
export const FRA_SUPPRESS_PREFIXLEN = 14;
export const FRA_TABLE = 15;
export const FRA_FWMASK = 16;
export const FRA_PROTOCOL = 21;
/** Size of `nlmsghdr`. */
export const NLMSG_HEADER_BYTES = 16;
/** Size of `ifinfomsg`. */
export const LINK_HEADER_BYTES = 16;
/** Size of `rtmsg` and of `fib_rule_hdr`, which have the same layout. */
export const ROUTE_HEADER_BYTES = 12;

// Constants from linux/netfilter/nfnetlink.h and nf_tables.h.
export const NFGENMSG_BYTES = 4;
export const NFNL_SUBSYS_NFTABLES = 10;
export const NFTA_SET_ELEM_LIST_SET = 2;
export const NFTA_SET_ELEM_LIST_ELEMENTS = 3;
export const NFTA_SET_ELEM_KEY = 1;
export const NFTA_SET_ELEM_DATA = 2;
export const NFTA_DATA_VALUE = 1;
