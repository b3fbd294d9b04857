// Traffic of the benchmark of a busy host, over IPv4.
//
//   traffic connects ADDRESS PORT SECONDS   connects 500 times per second
//   traffic lookups ADDRESS NAME SECONDS    asks a DNS server for a name, as often
//   traffic sink                            accepts datagrams, and reads none
//   traffic flood udp|syn|dns ADDRESS NAME  sends at full speed
//
// The first two print the 99th percentile of their times in ms; no answer counts as 1 s.
// The others print "ready", and run until they are killed.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { TIMEOUT_MS = 1000, PAUSE_US = 2000, SINK_PORT = 7000, HTTP_PORT = 80, DNS_PORT = 53 };

static int must(int result, const char *what) {
  if (result >= 0) return result;
  perror(what);
  exit(1);
}

static double now_ms(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1e3 + time.tv_nsec / 1e6;
}

static int connected(int type, int protocol, const char *address, int port) {
  struct sockaddr_in to = {AF_INET, htons(port), {inet_addr(address)}};
  int fd = must(socket(AF_INET, type, protocol), "socket");
  if (connect(fd, (struct sockaddr *)&to, sizeof to) < 0 && errno != EINPROGRESS) must(-1, "connect");
  return fd;
}

// Writes a query for the address of a name with one label, and returns its length.
static int write_query(char *query, const char *name) {
  int length = strlen(name);
  memcpy(query, "\0\1\1\0\0\1\0\0\0\0\0\0", 12);
  query[12] = length;
  memcpy(query + 13, name, length);
  memcpy(query + 13 + length, "\0\0\1\0\1", 5);
  return 18 + length;
}

static int is_ready(int fd, short event) {
  struct pollfd wait = {fd, event};
  return poll(&wait, 1, TIMEOUT_MS) == 1 && wait.revents == event;
}

static int connects(const char *address, const char *port) {
  int fd = connected(SOCK_STREAM | SOCK_NONBLOCK, 0, address, atoi(port));
  int is_open = is_ready(fd, POLLOUT);
  close(fd);
  return is_open;
}

static int resolves(const char *address, const char *name) {
  char message[512];
  int fd = connected(SOCK_DGRAM, 0, address, DNS_PORT);
  must(write(fd, message, write_query(message, name)), "write");
  int has_answer = is_ready(fd, POLLIN) && read(fd, message, sizeof message) > 12 && message[7] > 0;
  close(fd);
  return has_answer;
}

static int ascending(const void *a, const void *b) {
  return (*(double *)a > *(double *)b) - (*(double *)a < *(double *)b);
}

static void time_calls(int (*call)(const char *, const char *), char **args) {
  double seconds = atof(args[2]), end = now_ms() + seconds * 1e3;
  double *times = calloc(seconds * 1e6 / PAUSE_US + 1, sizeof *times);
  int count = 0;
  for (double start; (start = now_ms()) < end; usleep(PAUSE_US)) {
    times[count++] = call(args[0], args[1]) ? now_ms() - start : TIMEOUT_MS;
  }
  qsort(times, count, sizeof *times, ascending);
  printf("%f\n", times[count * 99 / 100]);
}

static void flood_syns(const char *address) {
  int fd = connected(SOCK_RAW, IPPROTO_TCP, address, 0);
  struct sockaddr_in own;
  must(getsockname(fd, (struct sockaddr *)&own, &(socklen_t){sizeof own}), "getsockname");
  struct {
    in_addr_t source, destination;
    uint16_t protocol, length;
    struct tcphdr tcp;
  } syn = {own.sin_addr.s_addr, inet_addr(address), htons(IPPROTO_TCP), htons(sizeof syn.tcp)};
  for (uint32_t count = 0;; count++) {
    syn.tcp = (struct tcphdr){.source = htons(1024 + count % 30000), .dest = htons(HTTP_PORT),
                              .seq = count * 2654435761u, .doff = 5, .syn = 1, .window = 0xffff};
    uint16_t words[sizeof syn / 2];
    uint32_t sum = 0;
    memcpy(words, &syn, sizeof syn);
    for (size_t at = 0; at < sizeof syn / 2; at++) sum += words[at];
    while (sum >> 16) sum = (sum & 0xffff) + (sum >> 16);
    syn.tcp.check = ~sum;
    send(fd, &syn.tcp, sizeof syn.tcp, 0);
  }
}

static void flood_datagrams(const char *address, int port, const char *name) {
  char query[512];
  int length = write_query(query, name), fd = connected(SOCK_DGRAM, 0, address, port);
  for (;;) send(fd, query, length, 0);
}

int main(int count, char **args) {
  if (count == 5 && !strcmp(args[1], "connects")) time_calls(connects, args + 2);
  else if (count == 5 && !strcmp(args[1], "lookups")) time_calls(resolves, args + 2);
  else if (count == 2) {
    struct sockaddr_in any = {AF_INET, htons(SINK_PORT)};
    must(bind(socket(AF_INET, SOCK_DGRAM, 0), (struct sockaddr *)&any, sizeof any), "bind");
    dprintf(1, "ready\n");
    pause();
  } else if (count == 5) {
    dprintf(1, "ready\n");
    if (!strcmp(args[2], "syn")) flood_syns(args[3]);
    else flood_datagrams(args[3], strcmp(args[2], "dns") ? SINK_PORT : DNS_PORT, args[4]);
  } else return 2;
}
