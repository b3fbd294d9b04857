// Echo server for the tasks of a fault run. A static C program starts in a millisecond, and runs in
// any container.
//
//     server JOURNAL BACKLOG LISTEN_DELAY_MS [arrivals]
//
// Answers each message `NUMBER CLIENT SENT_MS` on TCP or UDP port 7 with `TASK` and the message.
// Answers `GET /NUMBER/CLIENT/SENT_MS` with the same text as a body, and names its service.
// Reports a request with the header `visit: NUMBER/CLIENT/SENT_MS FIELDS`, and answers it on any path.
// Appends the events of history.ts to JOURNAL. Exits at SIGTERM without any grace of its own, so
// that only weft's drain protects the requests. The environment has TASK, SLOT, SERVICE and NODE.
// VOLUME_FILE, if set, names a file on a volume, which the task locks and keeps appending marks to.
// Like a database, such a task still writes for a while after SIGTERM.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/file.h>
#include <sys/signalfd.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define PORT 7
#define TEXT_BYTES 1024
// Minimum interval between two reports of the number of sockets.
#define REPORT_MS 1000
#define WRITE_INTERVAL_MS 200
// Number of writes after SIGTERM. They take longer than the start of a successor.
#define LAST_WRITES 15
// Room for the datagrams that have waited for absent agents, and then arrive in one burst.
#define DATAGRAM_BUFFER_BYTES (1 << 20)

static const char *task;
static int journal, poller, sockets, records_arrivals;

static int must(int result, const char *call)
{
	if (result < 0)
		err(1, "%s", call);
	return result;
}

static long long now_ms(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

// Appends an event with one write. `format` gives the further fields, each after a comma.
static void record(const char *kind, const char *format, ...)
{
	char fields[TEXT_BYTES];
	va_list values;

	va_start(values, format);
	vsnprintf(fields, sizeof(fields), format, values);
	va_end(values);
	dprintf(journal, "{\"atMs\":%lld,\"kind\":\"%s\",\"task\":\"%s\"%s}\n", now_ms(), kind, task, fields);
}

static int watch(int fd)
{
	struct epoll_event event = {.events = EPOLLIN, .data.fd = fd};

	must(epoll_ctl(poller, EPOLL_CTL_ADD, fd, &event), "epoll_ctl");
	return fd;
}

// Opens a socket for both IP versions.
static int open_port(int type)
{
	struct sockaddr_in6 any = {.sin6_family = AF_INET6, .sin6_port = htons(PORT)};
	int fd = must(socket(AF_INET6, type | SOCK_NONBLOCK, 0), "socket");
	int bytes = DATAGRAM_BUFFER_BYTES;

	if (type == SOCK_DGRAM)
		must(setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof(bytes)), "setsockopt");
	must(bind(fd, (struct sockaddr *)&any, sizeof(any)), "bind");
	return fd;
}

static void record_ready(void)
{
	char list[TEXT_BYTES] = "", text[INET6_ADDRSTRLEN];
	struct ifaddrs *all;

	must(getifaddrs(&all), "getifaddrs");
	for (struct ifaddrs *one = all; one; one = one->ifa_next) {
		int family = one->ifa_addr ? one->ifa_addr->sa_family : AF_UNSPEC;

		if (family == AF_INET)
			inet_ntop(family, &((struct sockaddr_in *)one->ifa_addr)->sin_addr, text, sizeof(text));
		else if (family == AF_INET6)
			inet_ntop(family, &((struct sockaddr_in6 *)one->ifa_addr)->sin6_addr, text, sizeof(text));
		else
			continue;
		snprintf(list + strlen(list), sizeof(list) - strlen(list), "%s\"%s\"", *list ? "," : "", text);
	}
	freeifaddrs(all);
	record("ready", ",\"addresses\":[%s]", list);
}

// Records the number of marks on the volume, and whether another task has it open.
static int use_volume(const char *path)
{
	int fd = must(open(path, O_WRONLY | O_APPEND | O_CREAT, 0600), path);
	int is_shared = flock(fd, LOCK_EX | LOCK_NB) < 0;
	long long earlier = lseek(fd, 0, SEEK_END);

	record("volume", ",\"earlier\":%lld,\"isShared\":%s", earlier, is_shared ? "true" : "false");
	return fd;
}

static int open_timer(void)
{
	struct itimerspec times = {.it_value.tv_nsec = 1, .it_interval.tv_nsec = WRITE_INTERVAL_MS * 1000000L};
	int fd = must(timerfd_create(CLOCK_MONOTONIC, 0), "timerfd_create");

	must(timerfd_settime(fd, 0, &times, NULL), "timerfd_settime");
	return fd;
}

// Appends a mark at the timer's next tick. Needs no fsync, because no fault drops the page cache.
static void write_mark(int volume, int timer)
{
	uint64_t ticks;

	must(read(timer, &ticks, sizeof(ticks)), "read");
	must(write(volume, ".", 1), "write");
	record("write", ",\"marks\":%lld", (long long)lseek(volume, 0, SEEK_CUR));
}

// Answers one message, which always fits into one segment. Returns 0 at the end of a connection.
static int echo(int fd)
{
	char message[TEXT_BYTES], answer[2 * TEXT_BYTES], client[64], fields[256];
	const char *visit;
	struct sockaddr_in6 peer;
	socklen_t peer_bytes = sizeof(peer);
	long long sent_ms;
	int number;
	ssize_t bytes = recvfrom(fd, message, sizeof(message) - 1, 0, (struct sockaddr *)&peer, &peer_bytes);

	if (bytes <= 0)
		return 0;
	message[bytes] = 0;
	if (records_arrivals && sscanf(message, "%*d %63s %lld", client, &sent_ms) == 2)
		record("arrival", ",\"client\":\"%s\",\"sentMs\":%lld", client, sent_ms);
	visit = strstr(message, "\r\nvisit: ");
	if (visit) {
		if (sscanf(visit, " visit: %d/%63[^/]/%lld %255[^\r]", &number, client, &sent_ms, fields) != 4)
			errx(1, "expected visit: NUMBER/CLIENT/SENT_MS FIELDS in %s", message);
		record("visit", ",\"sentMs\":%lld,%s", sent_ms, fields);
	}
	if (visit || sscanf(message, "GET /%d/%63[^/]/%lld", &number, client, &sent_ms) == 3) {
		int body_bytes = snprintf(message, sizeof(message), "%s %d %s %lld\n", task, number, client, sent_ms);

		bytes = snprintf(answer, sizeof(answer), "HTTP/1.1 200 OK\r\nservice: %s\r\ncontent-length: %d\r\n\r\n%s",
				 getenv("SERVICE"), body_bytes, message);
	} else {
		bytes = snprintf(answer, sizeof(answer), "%s %s", task, message);
	}
	sendto(fd, answer, bytes, MSG_NOSIGNAL, peer_bytes ? (struct sockaddr *)&peer : NULL, peer_bytes);
	return 1;
}

int main(int count, char **arguments)
{
	int stop, tcp = -1, udp = -1, volume = -1, timer = -1, reported = 0;
	long long due_ms;
	sigset_t signals;

	task = getenv("TASK");
	if (count < 4 || !task)
		errx(1, "expected TASK=ID server JOURNAL BACKLOG LISTEN_DELAY_MS [arrivals]");
	records_arrivals = count > 4;
	journal = must(open(arguments[1], O_WRONLY | O_APPEND), arguments[1]);
	poller = must(epoll_create1(0), "epoll_create1");
	sigemptyset(&signals);
	sigaddset(&signals, SIGTERM);
	sigprocmask(SIG_BLOCK, &signals, NULL);
	stop = watch(must(signalfd(-1, &signals, 0), "signalfd"));
	record("started", ",\"slot\":\"%s\",\"service\":\"%s\",\"node\":\"%s\"", getenv("SLOT"),
	       getenv("SERVICE"), getenv("NODE"));
	if (getenv("VOLUME_FILE")) {
		volume = use_volume(getenv("VOLUME_FILE"));
		timer = watch(open_timer());
	}
	due_ms = now_ms() + atoi(arguments[3]);

	for (;;) {
		struct epoll_event event;
		int has_duty = tcp < 0 || sockets != reported;
		long long wait_ms = due_ms - now_ms();

		if (has_duty && wait_ms <= 0) {
			if (tcp < 0) {
				udp = watch(open_port(SOCK_DGRAM));
				tcp = open_port(SOCK_STREAM);
				must(listen(tcp, atoi(arguments[2])), "listen");
				watch(tcp);
				record_ready();
			} else {
				record("sockets", ",\"count\":%d", reported = sockets);
			}
			due_ms = now_ms() + REPORT_MS;
		} else if (epoll_wait(poller, &event, 1, has_duty ? wait_ms : -1) < 1) {
			continue;
		} else if (event.data.fd == stop) {
			record("signalled", "");
			for (int left = LAST_WRITES; volume >= 0 && left > 0; left--)
				write_mark(volume, timer);
			return 0;
		} else if (event.data.fd == timer) {
			write_mark(volume, timer);
		} else if (event.data.fd == tcp) {
			for (int fd; (fd = accept4(tcp, NULL, NULL, SOCK_NONBLOCK)) >= 0; sockets++)
				watch(fd);
		} else if (!echo(event.data.fd) && event.data.fd != udp) {
			close(event.data.fd);
			sockets--;
		}
	}
}
