// SPDX-License-Identifier: BSD-2-Clause OR GPL-2.0-only
//
// tc programs of the fast path. The programs decide nothing: they repeat a decision that the agent
// stored in an entry, and note the segments that change a connection's state. Every other packet
// reaches the agent unchanged.
//
// Run `npm run build:bpf` after a change. Linux grants bpf_fib_lookup only to GPL-compatible code.

#include "programs.bpf.h"

#define INLINE static inline __attribute__((always_inline))
#define PROGRAM(name) __attribute__((section("tc/" #name), used)) int name(struct __sk_buff *skb)

// The bytecode is little-endian.
#define be16(value) __builtin_bswap16(value)
#define be32(value) __builtin_bswap32(value)

#define AF_INET 2
#define AF_INET6 10
#define LOOPBACK_IFINDEX 1
#define IP_DF 0x4000
#define IP_FRAGMENT 0x3fff // More Fragments flag and fragment offset.
#define IP_BYTES_MAX 0xffff
#define OUTER_TTL 64
#define TCP_FIN 0x01
#define TCP_SYN 0x02
#define TCP_RST 0x04
#define TCP_ACK 0x10
#define TCP_URG 0x20
#define TCP_HEADER_BYTES 20
#define OPTION_MSS 0x0204 // Kind and length.
#define SYN_DATA_BYTES_MAX 0xffff
#define VXLAN_HAS_VNI 0x08000000
#define NS_PER_SECOND 1000000000
#define SOURCE_PORT_MIN 49152 // RFC 7348, section 5.
// Flags of bpf_skb_adjust_room since Linux 6.3.
#define DECAP_TO_IPV4 (1ULL << 7)
#define DECAP_TO_IPV6 (1ULL << 8)

// Verdict for a packet that the agent must handle. The packet is unchanged.
#define MISS TC_ACT_UNSPEC

// UDP header and VXLAN header.
struct tunnel {
	struct udphdr udp;
	__be32 flags;
	__be32 vni;
};

// First bytes of a TCP header.
struct tcp {
	__be16 ports[2];
	__be16 numbers[4];
	__u8 offset;
	__u8 flags;
};

struct echo {
	__u8 type;
	__u8 code;
	__be16 checksum;
	__be16 identifier;
	__be16 sequence;
};

// Parsed frame, with a copy of its entry's action.
struct frame {
	struct match match;
	struct action action;
	__u32 hash;
	__u32 number;    // Number of the entry. An odd one is for the server's packets.
	__u32 state;     // State of the entry before this frame.
	__u32 tcp_flags; // Without PSH and ECN. Other protocols count as a plain ACK.
	__u32 ip_bytes;
	__u32 header_bytes; // IP and transport headers.
};

INLINE bool is_ipv4(const struct address *address)
{
	return (address->words[0] | address->words[1]) == 0 && address->words[2] == be32(0xffff);
}

INLINE void set_ipv4(struct address *address, __be32 ipv4)
{
	*address = (struct address){{0, 0, be32(0xffff), ipv4}};
}

INLINE bool has_ipv4(const struct frame *frame)
{
	return frame->match.ethernet.h_proto == be16(ETH_P_IP);
}

INLINE bool are_equal(const void *left, const void *right, const __u32 bytes)
{
	__u32 difference = 0;
#pragma unroll
	for (__u32 i = 0; i < bytes / 4; i++)
		difference |= ((const __u32 *)left)[i] ^ ((const __u32 *)right)[i];
	return difference == 0;
}

// Copies in 16-bit words. The compiler would copy an Ethernet header byte by byte.
INLINE void copy(void *to, const void *from, const __u32 bytes)
{
#pragma unroll
	for (__u32 i = 0; i < bytes / 2; i++)
		((__u16 *)to)[i] = ((const __u16 *)from)[i];
}

// Returns the one's complement sum of 16-bit words, which is not yet folded.
INLINE __u32 sum_of(const void *words, const __u32 bytes)
{
	__u32 sum = 0;
#pragma unroll
	for (__u32 i = 0; i < bytes / 2; i++)
		sum += ((const __u16 *)words)[i];
	return sum;
}

INLINE __u16 fold(__u32 sum)
{
	sum = (sum & 0xffff) + (sum >> 16);
	return sum + (sum >> 16);
}

INLINE const struct settings *read_settings(void)
{
	return bpf_map_lookup_elem(&settings, &(__u32){0});
}

// Reads a pointer of the context. The compiler would apply 32-bit arithmetic to a plain read.
#define POINTER(skb, field)                                                                        \
	({                                                                                         \
		void *pointer;                                                                     \
		asm volatile("%0 = *(u32 *)(%1 + %2)"                                              \
			     : "=r"(pointer)                                                       \
			     : "r"(skb), "i"(offsetof(struct __sk_buff, field)));                  \
		pointer;                                                                           \
	})

// Returns a pointer into the packet's linear part, or NULL. A helper that changes the packet
// invalidates the pointer. Direct access is several times faster than bpf_skb_load_bytes.
INLINE void *bytes_at(struct __sk_buff *skb, __u32 at, const __u32 bytes)
{
	void *start = POINTER(skb, data) + at;

	return start + bytes <= POINTER(skb, data_end) ? start : NULL;
}

// Works like `bytes_at`, but first moves the bytes into the linear part if they are not there.
INLINE void *pull(struct __sk_buff *skb, __u32 at, const __u32 bytes)
{
	void *start = bytes_at(skb, at, bytes);

	return start || bpf_skb_pull_data(skb, at + bytes) ? start : bytes_at(skb, at, bytes);
}

// Parses an IP header without options or extension headers. The packet must fill the frame.
INLINE bool parse_ip(struct __sk_buff *skb, __u32 at, struct frame *frame)
{
	struct tuple *tuple = &frame->match.tuple;

	frame->ip_bytes = skb->len - at;
	if (has_ipv4(frame)) {
		const struct iphdr *ip = pull(skb, at, sizeof(*ip));

		if (!ip || ip->version != 4 || ip->ihl != 5)
			return false;
		set_ipv4(&tuple->source, ip->saddr);
		set_ipv4(&tuple->destination, ip->daddr);
		frame->match.protocol = ip->protocol;
		frame->header_bytes = sizeof(*ip);
		return !(ip->frag_off & be16(IP_FRAGMENT)) && be16(ip->tot_len) == frame->ip_bytes;
	}
	if (frame->match.ethernet.h_proto != be16(ETH_P_IPV6))
		return false;
	const struct ipv6hdr *ip = pull(skb, at, sizeof(*ip));

	if (!ip || ip->version != 6)
		return false;
	tuple->source = *(struct address *)&ip->saddr;
	tuple->destination = *(struct address *)&ip->daddr;
	frame->match.protocol = ip->nexthdr;
	frame->header_bytes = sizeof(*ip);
	return be16(ip->payload_len) + sizeof(*ip) == frame->ip_bytes;
}

INLINE bool parse_transport(struct __sk_buff *skb, __u32 at, struct frame *frame)
{
	__u32 available = skb->len - at;
	__be16 *ports = frame->match.tuple.ports;

	if (frame->match.protocol == IPPROTO_TCP) {
		const struct tcp *tcp = pull(skb, at, sizeof(*tcp));

		if (!tcp)
			return false;
		__u32 bytes = (tcp->offset >> 4) * 4;

		ports[0] = tcp->ports[0];
		ports[1] = tcp->ports[1];
		frame->header_bytes += bytes;
		frame->tcp_flags = tcp->flags & (TCP_FIN | TCP_SYN | TCP_RST | TCP_ACK | TCP_URG);
		return frame->tcp_flags != TCP_SYN && bytes >= TCP_HEADER_BYTES && bytes <= available;
	}
	const struct udphdr *udp = pull(skb, at, sizeof(*udp));

	if (!udp)
		return false;
	frame->header_bytes += sizeof(*udp);
	frame->tcp_flags = TCP_ACK;
	if (frame->match.protocol == IPPROTO_UDP) {
		ports[0] = udp->source;
		ports[1] = udp->dest;
		return be16(udp->len) == available;
	}
	// Only ICMP echo has entries, so no other protocol or ICMP type can match.
	const struct echo *echo = (const void *)udp;

	frame->match.icmp_type = echo->type;
	ports[0] = ports[1] = echo->identifier;
	return true;
}

// Parses the Ethernet frame at the offset `at`. Returns false if no entry can apply to the frame.
INLINE bool parse(struct __sk_buff *skb, __u32 at, struct frame *frame)
{
	const struct ethhdr *ethernet = pull(skb, at, ETH_HLEN);

	if (!ethernet || skb->vlan_present)
		return false;
	copy(&frame->match.ethernet, ethernet, ETH_HLEN);
	at += ETH_HLEN;
	return parse_ip(skb, at, frame) && parse_transport(skb, at + frame->header_bytes, frame);
}

// Hashes a flow as `hashOf` in entry-table.ts does.
INLINE __u32 hash_of(const struct tuple *tuple, __u32 protocol)
{
	__u32 hash = protocol;
#pragma unroll
	for (__u32 i = 0; i < sizeof(*tuple) / 4; i++) {
		hash = (hash ^ be32(((const __be32 *)tuple)[i])) * 0x9e3779b1;
		hash ^= hash >> 15;
	}
	return hash;
}

INLINE __u32 *index_word(__u32 position)
{
	__u32 *line = bpf_map_lookup_elem(&lines, &(__u32){position / LINE_WORDS});

	return line ? line + position % LINE_WORDS : NULL;
}

INLINE struct entry *entry_of(__u32 number)
{
	void *chunk = bpf_map_lookup_elem(&chunks, &(__u32){number >> CHUNK_BITS});

	return chunk ? bpf_map_lookup_elem(chunk, &(__u32){number % (1 << CHUNK_BITS)}) : NULL;
}

// Finds the frame's entry and copies the action into the frame. The agent writes without a lock, so
// the state works as a seqlock. Its atomic reads are memory barriers.
INLINE struct entry *find(struct frame *frame)
{
	const __u32 *header = index_word(0);

	if (!header)
		return NULL;
	frame->hash = hash_of(&frame->match.tuple, frame->match.protocol);
	const __u32 *link =
		index_word(header[INDEX_BUCKETS_AT] + (frame->hash >> 8 & header[INDEX_BUCKET_MASK]));

	if (!link)
		return NULL;
	frame->number = *link;
#pragma nounroll
	for (__u32 step = 0; step < CHAIN_MAX && frame->number; step++) {
		struct entry *entry = entry_of(frame->number);

		if (!entry)
			return NULL;
		if (are_equal(entry->match.tuple.ports, frame->match.tuple.ports, 4)) {
			__u32 state = __sync_fetch_and_add(&entry->state, 0);

			if (state & STATE_USED && are_equal(&entry->match, &frame->match, sizeof(frame->match))) {
				frame->action = entry->action;
				frame->state = __sync_fetch_and_add(&entry->state, 0);
				return (frame->state ^ state) & ~NOTES ? NULL : entry;
			}
		}
		frame->number = entry->next;
	}
	return NULL;
}

// Returns the notes for a TCP segment, or 0 if the agent must see it. That is any segment outside
// the order of a handshake, such as a reset that refuses the SYN, and a SYN-ACK that needs a clamp.
// Notes have no order, so none may follow a reset.
INLINE __u32 notes_for(struct __sk_buff *skb, const struct frame *frame, struct entry *entry)
{
	__u32 flags = frame->tcp_flags;
	__u32 notes = NOTE_ACK | (flags & TCP_FIN ? NOTE_FIN : 0) | (flags & TCP_RST ? NOTE_RST : 0);
	__u32 ip_header = has_ipv4(frame) ? sizeof(struct iphdr) : sizeof(struct ipv6hdr);
	__u32 at = skb->len - frame->ip_bytes + ip_header;
	bool is_server = frame->number & 1;
	__be32 words[TCP_HEADER_BYTES / 4 + 1];

	if (flags == (TCP_SYN | TCP_ACK)) {
		if (!is_server || frame->state & NOTES || frame->header_bytes == ip_header + TCP_HEADER_BYTES ||
		    bpf_skb_load_bytes(skb, at, words, sizeof(words)))
			return 0;
		__u32 option = be32(words[TCP_HEADER_BYTES / 4]);

		if (option >> 16 != OPTION_MSS || (__u16)option + ip_header + TCP_HEADER_BYTES > frame->action.mtu)
			return 0;
		entry->sequence = be32(words[1]);
		return NOTE_SYN_ACK;
	}
	if ((flags & ~TCP_FIN) != TCP_ACK && (flags & ~TCP_ACK) != TCP_RST)
		return 0;
	if (!(notes & ~frame->state))
		return notes;
	struct entry *other = entry_of(frame->number ^ 1);

	if (!other)
		return 0;
	__u32 others = __sync_fetch_and_add(&other->state, 0);

	if ((frame->state | others) & NOTE_RST)
		return 0;
	if ((frame->state | others) & NOTE_ACK)
		return notes;
	if (is_server || !(others & NOTE_SYN_ACK) || flags & TCP_RST ||
	    bpf_skb_load_bytes(skb, at, words, TCP_HEADER_BYTES))
		return 0;
	return be32(words[2]) - other->sequence - 1 <= SYN_DATA_BYTES_MAX ? notes : 0;
}

// Checks whether the frame may use its entry, and notes what the frame means for the connection. The
// exchange fails if the agent has removed the entry, so the agent gets either the note or the frame.
INLINE bool follow(struct __sk_buff *skb, const struct frame *frame, struct entry *entry)
{
	if (frame->tcp_flags == TCP_ACK && frame->state & NOTE_ACK)
		return true;
	__u32 notes = notes_for(skb, frame, entry);

	if (!(notes & ~frame->state))
		return notes;
	entry->noted_us = bpf_ktime_get_ns() / 1000;
	if (notes == NOTE_SYN_ACK)
		entry->answered_us = entry->noted_us;
	if (__sync_val_compare_and_swap(&entry->state, frame->state, frame->state | notes) != frame->state)
		return false;
	__u32 pair = frame->number / 2;
	__u32 *news = index_word(INDEX_NEWS + pair / 32), *has_news = index_word(INDEX_HAS_NEWS);

	if (news && has_news) {
		// Only an atomic operation whose result is used is a memory barrier.
		asm volatile("" : : "r"(__sync_fetch_and_or(news, 1 << pair % 32)));
		__sync_fetch_and_or(has_news, 1 << pair / 32 % 32);
	}
	return true;
}

INLINE void count(struct __sk_buff *skb, const struct frame *frame, struct entry *entry)
{
	__u32 payload = frame->ip_bytes - frame->header_bytes;
	__u32 segment = skb->gso_size;
	__u32 segments = segment && payload ? (payload + segment - 1) / segment : 1;

	__sync_fetch_and_add(&entry->packets, segments);
	__sync_fetch_and_add(&entry->bytes, payload + segments * (ETH_HLEN + frame->header_bytes));
}

// Adds a packet to its flow's load, as `FlowMeters` in flow-meters.ts does. Returns the ring for the
// packet, or RINGS to omit the packet. A race between CPUs only miscounts.
INLINE __u32 choose_ring(struct meter *meter, __u32 tick)
{
	__u32 leak = (__u16)(tick - meter->tick) * LOAD_LEAK;
	__u32 load = meter->load > leak ? meter->load - leak : 0;

	meter->tick = tick;
	meter->load = load < LOAD_MAX ? load + 1 : LOAD_MAX;
	if (load < LOAD_BURST)
		return load < LOAD_QUIET ? RING_QUIET : RING_BURST;
	return leak ? RING_SAMPLE : RINGS;
}

// Returns the oldest record of a ring, or NULL if the ring takes no record now.
INLINE struct record *claim_record(__u32 index, __u32 tick)
{
	struct recorder *recorder = bpf_map_lookup_elem(&records, &(__u32){0});

	if (!recorder)
		return NULL;
	struct ring *ring = &recorder->rings[RING_QUIET];

	if (index == RING_CONTROL)
		ring = &recorder->rings[RING_CONTROL];
	if (index == RING_BURST)
		ring = &recorder->rings[RING_BURST];
	if (index == RING_SAMPLE) {
		ring = &recorder->rings[RING_SAMPLE];
		if ((__s32)(tick - recorder->sample_tick) > 0) {
			recorder->sample_tick = tick;
			recorder->samples = 0;
		}
		if (recorder->samples++ >= recorder->samples_max)
			return NULL;
	}
	__u32 slots = ring->slots;

	if (!slots)
		return NULL;
	return bpf_map_lookup_elem(&records,
				   &(__u32){ring->first + __sync_fetch_and_add(&ring->written, 1) % slots});
}

// Room of a record behind the shortest IP header. All header sizes are even, so 62 works as a mask.
#define RECORD_MORE_BYTES_MAX (RECORD_HEADERS_MAX - ETH_HLEN - sizeof(struct iphdr))
_Static_assert(RECORD_MORE_BYTES_MAX == 62, "the room must be a mask");

// Records the headers of the packet whose IP header is at the offset `at`. Call this function before
// NAT and before `count`. Most packets of a heavy flow only update the flow's meter.
INLINE void record(struct __sk_buff *skb, __u32 at, const struct frame *frame, struct entry *entry)
{
	struct meter *meter = &entry->meter;
	__u32 scope = entry->scope ?: entry->out_scope;

	if (!scope) // Only the probes of the fast path port have no network.
		return;
	if (entry->packets < entry->muted) {
		meter->omitted++;
		return;
	}
	__u32 tick = bpf_ktime_get_coarse_ns() >> TICK_BITS;
	bool is_control = frame->tcp_flags != TCP_ACK && !(frame->state & NOTE_RST) &&
			  !(frame->tcp_flags & TCP_FIN && frame->state & NOTE_FIN);
	__u32 ring = is_control ? RING_CONTROL : choose_ring(meter, tick);
	struct record *record = ring == RINGS ? NULL : claim_record(ring, tick);

	if (!record) {
		meter->omitted++;
		return;
	}
	__u64 now = bpf_ktime_get_ns();
	__u32 sender = frame->match.vni ? FROM_PEER : entry->scope ? FROM_TASK : FROM_HOST;
	__u64 bytes = frame->header_bytes - sizeof(struct iphdr);

	__sync_lock_test_and_set(&record->stamp, 0);
	if (bytes > RECORD_MORE_BYTES_MAX)
		bytes = RECORD_MORE_BYTES_MAX;
	// The mask changes nothing. Linux 6.1 needs it to see the bounds, so the compiler must keep it.
	asm volatile("" : "+r"(bytes));
	bytes = (bytes & RECORD_MORE_BYTES_MAX) + sizeof(struct iphdr);
	if (bpf_skb_load_bytes(skb, at, record->headers + ETH_HLEN, bytes))
		return;
	copy(record->headers, &frame->match.ethernet, ETH_HLEN);
	copy(record->receiver, frame->action.macs, ETH_ALEN);
	record->seconds = now / NS_PER_SECOND;
	record->place = sender << 24 | scope;
	record->frame_bytes = ETH_HLEN + frame->ip_bytes;
	record->omitted = meter->omitted;
	record->rule = 0;
	record->drop = 0;
	record->header_bytes = ETH_HLEN + bytes;
	meter->omitted = 0;
	__sync_lock_test_and_set(&record->stamp, STAMP_USED | now % NS_PER_SECOND);
}

// Applies NAT to the TCP or UDP packet whose IP header is at the offset `at`.
INLINE bool translate(struct __sk_buff *skb, __u32 at, const struct frame *frame)
{
	const struct tuple *from = &frame->match.tuple, *to = &frame->action.tuple;
	const __u32 pair = 2 * sizeof(struct address);
	bool is_udp = frame->match.protocol == IPPROTO_UDP;
	__u64 flags = is_udp ? BPF_F_MARK_MANGLED_0 : 0; // A zero UDP checksum stays zero.
	__u32 change; // Change of the sum of the addresses (RFC 1624).

	if (!frame->action.has_nat)
		return true;
	if (has_ipv4(frame)) {
		struct iphdr *ip = bytes_at(skb, at, sizeof(*ip));

		if (!ip)
			return false;
		change = (__u16)~fold(sum_of(&ip->saddr, 8));
		ip->saddr = to->source.words[3];
		ip->daddr = to->destination.words[3];
		change += sum_of(&ip->saddr, 8);
		ip->check = ~fold((__u16)~ip->check + change);
		at += sizeof(*ip);
	} else {
		change = bpf_csum_diff(from, pair, to, pair, 0);
		// IPv6 has no header checksum that would offset the change in CHECKSUM_COMPLETE.
		if (bpf_skb_store_bytes(skb, at + offsetof(struct ipv6hdr, saddr), to, pair,
					BPF_F_RECOMPUTE_CSUM))
			return false;
		at += sizeof(struct ipv6hdr);
	}
	// Only the helper knows whether the transport checksum is partial.
	__u32 checksum = at + (is_udp ? 6 : 16);
	__u32 old_ports = *(__u32 *)from->ports, new_ports = *(__u32 *)to->ports;

	if (bpf_l4_csum_replace(skb, checksum, 0, change, flags | BPF_F_PSEUDO_HDR))
		return false;
	return old_ports == new_ports ||
	       (!bpf_l4_csum_replace(skb, checksum, old_ports, new_ports, flags | sizeof(new_ports)) &&
		!bpf_skb_store_bytes(skb, at, to->ports, sizeof(to->ports), 0));
}

// Writes the Ethernet header with which the frame leaves the switch.
INLINE bool write_ethernet(struct __sk_buff *skb, __u32 at, const struct frame *frame)
{
	struct ethhdr *ethernet = bytes_at(skb, at, ETH_HLEN);

	if (!ethernet)
		return false;
	copy(ethernet, frame->action.macs, sizeof(frame->action.macs));
	ethernet->h_proto = frame->match.ethernet.h_proto;
	return true;
}

// Sends the frame through the host's end of a veth. bpf_redirect_peer saves a queue, but works only
// at an ingress hook. Older kernels omit its packets from the statistics of the task's interface.
INLINE int to_veth(struct __sk_buff *skb, __u32 ifindex, bool is_ingress)
{
	const struct settings *own = read_settings();

	if (!is_ingress || !own || !own->has_direct_delivery)
		return bpf_redirect(ifindex, 0);
	skb->mark = 0;
	if (skb->pkt_type != PACKET_HOST)
		bpf_skb_change_type(skb, PACKET_HOST);
	return bpf_redirect_peer(ifindex, 0);
}

// Rewrites the frame and delivers it to a local switch port.
INLINE int to_port(struct __sk_buff *skb, const struct frame *frame, bool is_ingress)
{
	const struct action *action = &frame->action;

	if (!write_ethernet(skb, 0, frame) || !translate(skb, ETH_HLEN, frame))
		return TC_ACT_SHOT;
	if (action->target == TO_HOST)
		return bpf_redirect(action->id, BPF_F_INGRESS);
	return to_veth(skb, action->id, is_ingress);
}

// Writes the outer IP header, for `bytes` of UDP.
INLINE bool write_outer_ip(struct __sk_buff *skb, const struct address *source,
			   const struct address *destination, __u32 bytes)
{
	if (!is_ipv4(destination)) {
		struct ipv6hdr *ip = bytes_at(skb, ETH_HLEN, sizeof(*ip));

		if (!ip)
			return false;
		*ip = (struct ipv6hdr){
			.version = 6,
			.payload_len = be16(bytes),
			.nexthdr = IPPROTO_UDP,
			.hop_limit = OUTER_TTL,
			.saddr = *(struct in6_addr *)source,
			.daddr = *(struct in6_addr *)destination,
		};
		return true;
	}
	struct iphdr *ip = bytes_at(skb, ETH_HLEN, sizeof(*ip));

	if (!ip)
		return false;
	*ip = (struct iphdr){
		.version = 4,
		.ihl = 5,
		.tot_len = be16(sizeof(*ip) + bytes),
		.frag_off = be16(IP_DF),
		.ttl = OUTER_TTL,
		.protocol = IPPROTO_UDP,
		.saddr = source->words[3],
		.daddr = destination->words[3],
	};
	ip->check = ~fold(sum_of(ip, sizeof(*ip)));
	return true;
}

INLINE __be16 source_port_of(const struct frame *frame)
{
	return be16(SOURCE_PORT_MIN | frame->hash);
}

// Routes an outer packet like one of the host's own, and checks the kernel's path MTU. Reuses this
// CPU's result for the flow until the next timer tick. Returns NULL if the agent must send.
INLINE const struct route *route_to_vtep(struct __sk_buff *skb, const struct frame *frame,
					 const struct address *source, __u32 bytes)
{
	const struct address *vtep = &frame->action.vtep;
	struct route *route = bpf_map_lookup_elem(&routes, &(__u32){frame->hash % ROUTES});
	__u32 now = bpf_jiffies64();

	if (!route)
		return NULL;
	if (route->jiffies == now && route->hash == frame->hash && bytes <= route->bytes &&
	    are_equal(&route->vtep, vtep, sizeof(*vtep)))
		return route;
	struct bpf_fib_lookup query;

	__builtin_memset(&query, 0, sizeof(query));
	query.family = is_ipv4(vtep) ? AF_INET : AF_INET6;
	query.l4_protocol = IPPROTO_UDP;
	query.sport = source_port_of(frame);
	query.dport = frame->action.vtep_port;
	query.tot_len = bytes;
	query.ifindex = LOOPBACK_IFINDEX;
	if (is_ipv4(vtep)) {
		query.ipv4_src = source->words[3];
		query.ipv4_dst = vtep->words[3];
	} else {
		*(struct address *)query.ipv6_src = *source;
		*(struct address *)query.ipv6_dst = *vtep;
	}
	long result = bpf_fib_lookup(skb, &query, sizeof(query), 0);

	if (result != BPF_FIB_LKUP_RET_SUCCESS && result != BPF_FIB_LKUP_RET_NO_NEIGH)
		return NULL;
	route->jiffies = now;
	route->hash = frame->hash;
	route->bytes = bytes;
	route->vtep = *vtep;
	route->ifindex = query.ifindex;
	route->has_neighbor = result == BPF_FIB_LKUP_RET_SUCCESS;
	copy(route->ethernet.h_dest, query.dmac, ETH_ALEN);
	copy(route->ethernet.h_source, query.smac, ETH_ALEN);
	route->ethernet.h_proto = be16(is_ipv4(vtep) ? ETH_P_IP : ETH_P_IPV6);
	// The lookup has replaced the destination with the next hop.
	route->next_hop.nh_family = query.family;
	*(struct address *)route->next_hop.ipv6_nh = *(struct address *)query.ipv6_dst;
	return route;
}

// Encapsulates the frame and sends it to a VTEP. The agent handles packets above the path MTU.
INLINE int to_vtep(struct __sk_buff *skb, const struct frame *frame, struct entry *entry)
{
	const struct action *action = &frame->action;
	const struct settings *own = read_settings();
	bool is_outer_ipv4 = is_ipv4(&action->vtep);
	__u32 ip_header = is_outer_ipv4 ? sizeof(struct iphdr) : sizeof(struct ipv6hdr);
	__u32 overhead = ip_header + sizeof(struct tunnel) + ETH_HLEN;
	__u32 segment = skb->gso_size ? frame->header_bytes + skb->gso_size : frame->ip_bytes;

	if (!own || segment > action->mtu || overhead + frame->ip_bytes > IP_BYTES_MAX)
		return MISS;
	const struct route *route = route_to_vtep(skb, frame, &own->vtep, overhead + segment);
	__u64 flags = BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L4_UDP |
		      BPF_F_ADJ_ROOM_ENCAP_L2_ETH | BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN) |
		      (is_outer_ipv4 ? BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 : BPF_F_ADJ_ROOM_ENCAP_L3_IPV6);

	// The helper refuses a packet that is already a tunnel packet of the task.
	if (!route || bpf_skb_adjust_room(skb, overhead, BPF_ADJ_ROOM_MAC, flags))
		return MISS;
	record(skb, ETH_HLEN + overhead, frame, entry);

	__u32 udp_bytes = sizeof(struct tunnel) + ETH_HLEN + frame->ip_bytes;
	struct ethhdr *ethernet = bytes_at(skb, 0, ETH_HLEN);
	struct tunnel *tunnel = bytes_at(skb, ETH_HLEN + ip_header, sizeof(*tunnel));

	if (!ethernet || !tunnel)
		return TC_ACT_SHOT;
	copy(ethernet, &route->ethernet, ETH_HLEN);
	*tunnel = (struct tunnel){
		.udp = {source_port_of(frame), action->vtep_port, be16(udp_bytes)},
		.flags = be32(VXLAN_HAS_VNI),
		.vni = be32(action->id << 8),
	};
	if (!write_outer_ip(skb, &own->vtep, &action->vtep, udp_bytes) ||
	    !write_ethernet(skb, overhead, frame) || !translate(skb, ETH_HLEN + overhead, frame))
		return TC_ACT_SHOT;
	if (route->has_neighbor)
		return bpf_redirect(route->ifindex, 0);
	return bpf_redirect_neigh(route->ifindex, &route->next_hop, sizeof(route->next_hop), 0);
}

// Forwards a frame from a switch port by its entry.
INLINE int from_port(struct __sk_buff *skb, bool is_ingress)
{
	struct frame frame = {.match.ifindex = skb->ifindex};
	struct entry *entry = parse(skb, 0, &frame) ? find(&frame) : NULL;

	if (!entry || !follow(skb, &frame, entry))
		return MISS;
	entry->action.is_from_socket = skb->sk != NULL;
	if (frame.action.target != TO_VTEP)
		record(skb, ETH_HLEN, &frame, entry);
	int verdict = frame.action.target == TO_VTEP ? to_vtep(skb, &frame, entry) :
						       to_port(skb, &frame, is_ingress);

	if (verdict != MISS)
		count(skb, &frame, entry);
	return verdict;
}

// Returns the interface that gets the misses of the packet's interface, or 0.
INLINE __u32 linked_interface(struct __sk_buff *skb)
{
	const __u32 *ifindex = bpf_map_lookup_elem(&links, &(__u32){skb->ifindex});

	return ifindex ? *ifindex : 0;
}

// Runs at the ingress of the host's end of a task's veth. Misses go to the task's TAP.
PROGRAM(from_task)
{
	int verdict = from_port(skb, true);

	if (verdict != MISS)
		return verdict;
	__u32 tap = linked_interface(skb);

	return tap ? bpf_redirect(tap, 0) : TC_ACT_SHOT;
}

// Runs at the ingress of a task's TAP, and passes the agent's frames to the task.
PROGRAM(to_task)
{
	__u32 veth = linked_interface(skb);

	return veth ? to_veth(skb, veth, true) : TC_ACT_SHOT;
}

// Runs at the egress of the host interface. That interface is a TAP, so misses need no redirect.
PROGRAM(from_host)
{
	return from_port(skb, false);
}

// Runs at the ingress of the VXLAN device. Misses go to a TAP, behind a struct miss.
PROGRAM(from_tunnel)
{
	const __u32 key_bytes = offsetof(struct bpf_tunnel_key, tunnel_label) + 4; // As in Linux 5.15.
	struct bpf_tunnel_key key;
	struct frame frame = {};

	if (!bpf_skb_get_tunnel_key(skb, &key, key_bytes, 0)) {
		set_ipv4(&frame.match.vtep, be32(key.remote_ipv4));
	} else {
		if (bpf_skb_get_tunnel_key(skb, &key, key_bytes, BPF_F_TUNINFO_IPV6))
			return TC_ACT_SHOT;
		frame.match.vtep = *(struct address *)key.remote_ipv6;
		if (is_ipv4(&frame.match.vtep)) // An IPv6 host must not pose as an IPv4 VTEP.
			return TC_ACT_SHOT;
	}
	frame.match.vni = key.tunnel_id;
	struct entry *entry = parse(skb, 0, &frame) ? find(&frame) : NULL;

	if (entry && follow(skb, &frame, entry)) {
		record(skb, ETH_HLEN, &frame, entry);
		count(skb, &frame, entry);
		return to_port(skb, &frame, true);
	}
	struct miss miss = {frame.match.vtep, frame.match.vni};
	__u32 tap = linked_interface(skb);

	// The TAP would insert a VLAN tag into the struct miss. The switch drops tagged frames too.
	if (!tap || skb->vlan_present || bpf_skb_change_head(skb, sizeof(miss), 0) ||
	    bpf_skb_store_bytes(skb, 0, &miss, sizeof(miss), 0))
		return TC_ACT_SHOT;
	return bpf_redirect(tap, 0);
}

// Parses outer headers as `to_vtep` writes them. Returns the offset of the inner frame, or 0.
INLINE __u32 parse_outer(struct __sk_buff *skb, const struct settings *own, struct match *match)
{
	struct frame outer;

	outer.match.ethernet.h_proto = skb->protocol;
	if (skb->pkt_type != PACKET_HOST || !parse_ip(skb, ETH_HLEN, &outer) ||
	    outer.match.protocol != IPPROTO_UDP)
		return 0;
	__u32 at = ETH_HLEN + outer.header_bytes;
	const struct tunnel *tunnel = pull(skb, at, sizeof(*tunnel));

	if (!tunnel || tunnel->udp.dest != own->port)
		return 0;
	if (has_ipv4(&outer) != is_ipv4(&own->vtep) ||
	    !are_equal(&outer.match.tuple.destination, &own->vtep, sizeof(own->vtep)))
		return 0;
	if (tunnel->udp.check || be16(tunnel->udp.len) != skb->len - at ||
	    tunnel->flags != be32(VXLAN_HAS_VNI))
		return 0;
	match->vtep = outer.match.tuple.source;
	match->vni = be32(tunnel->vni) >> 8;
	return at + sizeof(*tunnel);
}

// Checks whether a socket behind the receiving switch port sends the flow's opposite direction.
INLINE bool ends_at_socket(const struct frame *frame)
{
	const struct entry *other = entry_of(frame->number ^ 1);

	return other && other->state & STATE_USED && other->match.ifindex == frame->action.id &&
	       other->action.is_from_socket;
}

// Checks whether a packet may bypass the VXLAN device. Only the device can remove the tunnel's GSO
// type, which breaks a later segmentation. A TCP socket needs no segmentation. The answer must be
// stable for a flow, because a bypassing packet overtakes the packets in the device's queue.
INLINE bool may_bypass_device(struct __sk_buff *skb, const struct frame *frame, struct entry *entry)
{
	if (skb->gso_size && !frame->action.has_superframes)
		entry->action.has_superframes = true;
	else if (!frame->action.has_superframes)
		return true;
	return frame->match.protocol == IPPROTO_TCP && ends_at_socket(frame);
}

// Runs at the ingress of the underlay interface, and saves the host's IP stack for packets that
// have an entry. All other packets go on unchanged. Needs direct delivery.
PROGRAM(from_underlay)
{
	const struct settings *own = read_settings();
	struct frame frame = {};
	__u32 inner = own ? parse_outer(skb, own, &frame.match) : 0;
	struct entry *entry = inner && parse(skb, inner, &frame) ? find(&frame) : NULL;

	if (!entry || !may_bypass_device(skb, &frame, entry) || !follow(skb, &frame, entry))
		return MISS;
	__u64 flags = BPF_F_ADJ_ROOM_FIXED_GSO | (has_ipv4(&frame) ? DECAP_TO_IPV4 : DECAP_TO_IPV6);

	// GRO has verified each segment of a superframe. With `rx-gro-list`, only the kernel's mark says
	// so, and the checksum field is the first segment's. A single packet's mark may cover only the
	// outer header, so the helper must reset that mark.
	// Without `volatile`, clang computes the field's address early, which the verifier rejects.
	if (*(volatile __u32 *)&skb->gso_size)
		flags |= BPF_F_ADJ_ROOM_NO_CSUM_RESET;
	if (bpf_skb_adjust_room(skb, -inner, BPF_ADJ_ROOM_MAC, flags))
		return MISS;
	record(skb, ETH_HLEN, &frame, entry);
	count(skb, &frame, entry);
	return to_port(skb, &frame, true);
}
