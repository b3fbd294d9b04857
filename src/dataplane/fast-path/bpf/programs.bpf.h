// SPDX-License-Identifier: BSD-2-Clause OR GPL-2.0-only
//
// Maps that the BPF programs share with the agent, and the kernel helpers that the programs call.

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/udp.h>
#include <stdbool.h>
#include <stddef.h>

// Version of the maps. The maps outlive the agent, so increase the version with every change of a
// layout, of a stored number's meaning, or of the hash function.
#define MAPS_VERSION 2

// Entries lie in chunks, which the agent adds and removes. This is log2 of a chunk's entries.
#define CHUNK_BITS 14
// Maximum number of entries in a hash bucket.
#define CHAIN_MAX 12

// Positions of 32-bit words in the index. The agent places the hash buckets behind the news.
#define INDEX_BUCKET_MASK 0
#define INDEX_BUCKETS_AT 1
#define INDEX_HAS_NEWS 16 // Bit N stands for the news' words N, N + 32 and so on.
#define INDEX_NEWS 48     // One bit per pair of entries that has a new note.
#define LINE_WORDS 16

// An entry's state has notes of the TCP segments that have passed, a bit that is set while the entry
// is in use, and a version that changes with every write of the agent.
#define NOTE_SYN_ACK 1
#define NOTE_ACK 2 // The handshake is complete. Other protocols have this note from the start.
#define NOTE_FIN 4
#define NOTE_RST 8
#define NOTES 15
#define STATE_USED 16

// IP address in network byte order. IPv4 has its IPv4-mapped form.
struct address {
	__be32 words[4];
};

// Addresses and ports of a packet. ICMP echo has its identifier in both ports.
struct tuple {
	struct address source;
	struct address destination;
	__be16 ports[2];
};

// All inputs of the agent's forwarding decision. A packet must equal them to use an entry.
struct match {
	__u32 ifindex;       // Interface of the sending switch port; 0 for a VTEP.
	__u32 vni;           // VNI from the sending VTEP; 0 for a switch port.
	struct address vtep; // Sending VTEP; zero for a switch port.
	struct ethhdr ethernet;
	__u8 protocol;
	__u8 icmp_type;
	struct tuple tuple;
};

enum target { TO_TASK = 1, TO_HOST, TO_VTEP };

// Result of the agent's forwarding decision.
struct action {
	__u8 macs[2 * ETH_ALEN];
	__u8 target;
	__u8 has_nat;
	__u16 mtu;          // Maximum size of an inner IP packet to or from a VTEP.
	__u32 id;           // Interface index of the receiving switch port, or VNI for the VTEP.
	struct tuple tuple; // Addresses and ports after NAT.
	struct address vtep;
	__be16 vtep_port;
	// The programs write these hints.
	__u8 is_from_socket;  // The last packet came from a socket, and not from forwarding.
	__u8 has_superframes; // The underlay has delivered a GSO packet.
};

// Recent traffic of one entry, for the recorder.
struct meter {
	__u16 tick;
	__u16 load;
	__u32 omitted; // Packets since the last recorded packet.
};

// One direction of a flow. The entries 2N and 2N + 1 are a pair, for the client's and the server's
// packets. The agent changes the match and the action only while the entry is unused.
struct entry {
	struct match match;
	__u32 next; // Next entry of the hash bucket, or 0.
	__u32 state;
	struct action action;
	// The programs count each segment of a superframe, with its headers.
	__u64 packets;
	__u64 bytes;
	struct meter meter;
	__u32 muted; // Number of first packets that the recorder omits.
	__u32 scope;
	__u32 out_scope;
	// Times of the last note and of the SYN-ACK on CLOCK_MONOTONIC, and that segment's number.
	__u32 noted_us;
	__u32 answered_us;
	__u32 sequence;
	// Only the agent uses these fields.
	double reported_bytes;
	__u32 reported_packets;
	__u32 connection;
};

struct settings {
	struct address vtep; // Underlay address of this node.
	__be16 port;         // Fast path port of this node.
	__u8 has_direct_delivery;
	__u8 unused;
};

// Result of a route lookup for one flow. Each CPU caches this many results.
#define ROUTES 64
struct route {
	__u32 jiffies; // Time of the lookup.
	__u32 hash;    // Hash of the flow, which selects among equal routes.
	__u32 bytes;   // Size of an outer packet that fits the route.
	struct address vtep;
	__u32 ifindex;
	struct bpf_redir_neigh next_hop;
	struct ethhdr ethernet; // The MACs are valid only with `has_neighbor`.
	bool has_neighbor;
};

// Header in front of a frame from a VTEP that has no entry.
struct miss {
	struct address vtep;
	__u32 vni;
};

// The recorder keeps each kind of packet in a ring of its own, so that no kind displaces another.
enum ring_index { RING_QUIET, RING_BURST, RING_SAMPLE, RING_CONTROL, RING_DROP, RINGS };

// A tick of the recorder lasts 2^27 ns, or 134 ms.
#define TICK_BITS 27
// Each packet adds one to the load of its flow, and each tick subtracts LOAD_LEAK. The recorder
// samples a flow whose load exceeds LOAD_BURST. LOAD_MAX keeps such a flow above that limit.
#define LOAD_LEAK 8
#define LOAD_QUIET 16
#define LOAD_BURST 128
#define LOAD_MAX (LOAD_BURST + 3 * LOAD_LEAK)

// Sender of a recorded packet. FROM_SWITCH marks an answer of the agent to such a sender.
enum sender { FROM_TASK, FROM_HOST, FROM_PEER, FROM_SWITCH = 4 };

#define RECORD_HEADERS_MAX 96
#define STAMP_USED 0x80000000

// Headers of one packet, as they were before NAT.
struct record {
	__u32 stamp;   // STAMP_USED and the nanoseconds. Zero while a writer fills the record.
	__u32 seconds; // CLOCK_MONOTONIC.
	__u32 place;   // VNI, with the sender in the high byte.
	__u32 frame_bytes;
	__u32 omitted;
	__u32 rule;              // Number of the rule that refused the packet, or 0.
	__u8 receiver[ETH_ALEN]; // Destination MAC after the switch.
	__u8 drop;               // Index of the drop reason plus one, or 0.
	__u8 header_bytes;
	__u8 headers[RECORD_HEADERS_MAX];
};

struct ring {
	__u32 written; // Number of records so far. All CPUs and packet threads add to it.
	__u32 first;   // Index of the ring's first element.
	__u32 slots;
};

// First element of the recorder's map.
struct recorder {
	struct ring rings[RINGS];
	// All flows share a budget of samples per tick, so that their ring always lasts a minute.
	__u32 sample_tick;
	__u32 samples;
	__u32 samples_max;
	__u32 start_seconds;
};

// The loader replaces these symbols with descriptors of maps.
extern char chunks;   // Array of arrays of struct entry, which the agent maps into its memory.
extern char lines;    // Index of the entries, in elements of LINE_WORDS. The agent maps it too.
extern char links;    // Hash table from an interface index to the interface that gets its misses.
extern char records;  // Array of a struct recorder and many struct record, which the agent maps.
extern char routes;   // Per-CPU array of struct route.
extern char settings; // Array of one struct settings.

// The build script copies each of these constants into the TypeScript module of the bytecode.
#define EXPORT(name, value) const __u32 export_##name __attribute__((section("exports"), used)) = value

EXPORT(mapsVersion, MAPS_VERSION);
EXPORT(chunkBits, CHUNK_BITS);
EXPORT(chainMax, CHAIN_MAX);
EXPORT(indexBucketMask, INDEX_BUCKET_MASK);
EXPORT(indexBucketsAt, INDEX_BUCKETS_AT);
EXPORT(indexHasNews, INDEX_HAS_NEWS);
EXPORT(indexNews, INDEX_NEWS);
EXPORT(lineWords, LINE_WORDS);
EXPORT(noteSynAck, NOTE_SYN_ACK);
EXPORT(noteAck, NOTE_ACK);
EXPORT(noteFin, NOTE_FIN);
EXPORT(noteRst, NOTE_RST);
EXPORT(stateUsed, STATE_USED);
EXPORT(toTask, TO_TASK);
EXPORT(toHost, TO_HOST);
EXPORT(toVtep, TO_VTEP);
EXPORT(entryBytes, sizeof(struct entry));
EXPORT(matchIfindex, offsetof(struct entry, match.ifindex));
EXPORT(matchVni, offsetof(struct entry, match.vni));
EXPORT(matchVtep, offsetof(struct entry, match.vtep));
EXPORT(matchMacs, offsetof(struct entry, match.ethernet));
EXPORT(matchEtherType, offsetof(struct entry, match.ethernet.h_proto));
EXPORT(matchProtocol, offsetof(struct entry, match.protocol));
EXPORT(matchIcmpType, offsetof(struct entry, match.icmp_type));
EXPORT(matchTuple, offsetof(struct entry, match.tuple));
EXPORT(actionMacs, offsetof(struct entry, action.macs));
EXPORT(actionTarget, offsetof(struct entry, action.target));
EXPORT(actionHasNat, offsetof(struct entry, action.has_nat));
EXPORT(actionMtu, offsetof(struct entry, action.mtu));
EXPORT(actionId, offsetof(struct entry, action.id));
EXPORT(actionTuple, offsetof(struct entry, action.tuple));
EXPORT(actionVtep, offsetof(struct entry, action.vtep));
EXPORT(actionVtepPort, offsetof(struct entry, action.vtep_port));
EXPORT(isFromSocket, offsetof(struct entry, action.is_from_socket));
EXPORT(packets, offsetof(struct entry, packets));
EXPORT(bytes, offsetof(struct entry, bytes));
EXPORT(reportedPackets, offsetof(struct entry, reported_packets));
EXPORT(reportedBytes, offsetof(struct entry, reported_bytes));
EXPORT(scope, offsetof(struct entry, scope));
EXPORT(outScope, offsetof(struct entry, out_scope));
EXPORT(next, offsetof(struct entry, next));
EXPORT(state, offsetof(struct entry, state));
EXPORT(muted, offsetof(struct entry, muted));
EXPORT(notedUs, offsetof(struct entry, noted_us));
EXPORT(answeredUs, offsetof(struct entry, answered_us));
EXPORT(sequence, offsetof(struct entry, sequence));
EXPORT(connection, offsetof(struct entry, connection));
EXPORT(tupleDestination, offsetof(struct tuple, destination));
EXPORT(tuplePorts, offsetof(struct tuple, ports));
EXPORT(settingsBytes, sizeof(struct settings));
EXPORT(settingsPort, offsetof(struct settings, port));
EXPORT(settingsHasDirectDelivery, offsetof(struct settings, has_direct_delivery));
EXPORT(routes, ROUTES);
EXPORT(routeBytes, sizeof(struct route));
EXPORT(missBytes, sizeof(struct miss));
EXPORT(missVni, offsetof(struct miss, vni));
EXPORT(ringQuiet, RING_QUIET);
EXPORT(ringBurst, RING_BURST);
EXPORT(ringSample, RING_SAMPLE);
EXPORT(ringControl, RING_CONTROL);
EXPORT(ringDrop, RING_DROP);
EXPORT(tickBits, TICK_BITS);
EXPORT(loadLeak, LOAD_LEAK);
EXPORT(loadQuiet, LOAD_QUIET);
EXPORT(loadBurst, LOAD_BURST);
EXPORT(loadMax, LOAD_MAX);
EXPORT(fromTask, FROM_TASK);
EXPORT(fromHost, FROM_HOST);
EXPORT(fromPeer, FROM_PEER);
EXPORT(fromSwitch, FROM_SWITCH);
EXPORT(stampUsed, STAMP_USED);
EXPORT(recordBytes, sizeof(struct record));
EXPORT(recordHeadersMax, RECORD_HEADERS_MAX);
EXPORT(recordSeconds, offsetof(struct record, seconds));
EXPORT(recordPlace, offsetof(struct record, place));
EXPORT(recordFrameBytes, offsetof(struct record, frame_bytes));
EXPORT(recordOmitted, offsetof(struct record, omitted));
EXPORT(recordRule, offsetof(struct record, rule));
EXPORT(recordReceiver, offsetof(struct record, receiver));
EXPORT(recordDrop, offsetof(struct record, drop));
EXPORT(recordHeaderBytes, offsetof(struct record, header_bytes));
EXPORT(recordHeaders, offsetof(struct record, headers));
EXPORT(ringBytes, sizeof(struct ring));
EXPORT(ringFirst, offsetof(struct ring, first));
EXPORT(ringSlots, offsetof(struct ring, slots));
EXPORT(recorderSampleTick, offsetof(struct recorder, sample_tick));
EXPORT(recorderSamples, offsetof(struct recorder, samples));
EXPORT(recorderSamplesMax, offsetof(struct recorder, samples_max));
EXPORT(recorderStartSeconds, offsetof(struct recorder, start_seconds));

// Helpers of bpf-helpers(7). Linux 5.15 has all of them.
#define HELPER(result, name, ...) static result (*const bpf_##name)(__VA_ARGS__) = (void *)BPF_FUNC_##name

HELPER(void *, map_lookup_elem, void *map, const void *key);
HELPER(__u64, jiffies64, void);
HELPER(__u64, ktime_get_ns, void);
HELPER(__u64, ktime_get_coarse_ns, void);
HELPER(long, skb_load_bytes, void *skb, __u32 offset, void *to, __u32 length);
HELPER(long, skb_pull_data, void *skb, __u32 length);
HELPER(long, skb_store_bytes, void *skb, __u32 offset, const void *from, __u32 length, __u64 flags);
HELPER(__s64, csum_diff, const void *from, __u32 from_size, const void *to, __u32 to_size, __u32 seed);
HELPER(long, l4_csum_replace, void *skb, __u32 offset, __u64 from, __u64 to, __u64 flags);
HELPER(long, skb_adjust_room, void *skb, __s32 change, __u32 mode, __u64 flags);
HELPER(long, skb_change_head, void *skb, __u32 length, __u64 flags);
HELPER(long, skb_change_type, void *skb, __u32 type);
HELPER(long, skb_get_tunnel_key, void *skb, struct bpf_tunnel_key *key, __u32 size, __u64 flags);
HELPER(long, fib_lookup, void *skb, struct bpf_fib_lookup *query, int size, __u32 flags);
HELPER(long, redirect, __u32 ifindex, __u64 flags);
HELPER(long, redirect_peer, __u32 ifindex, __u64 flags);
HELPER(long, redirect_neigh, __u32 ifindex, const struct bpf_redir_neigh *next_hop, int size, __u64 flags);
