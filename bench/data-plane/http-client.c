// HTTP client that keeps its connections open. wrk cannot time the opening, or leave it out.
//
//     http-client ADDRESS PORT CONNECTIONS OPENING
//
// Opens the connections, OPENING at a time, and sends one request on each. Each line of the standard
// input then gives a number of seconds: the client uses its connections in turn for that long, and
// each at least once. After each of these phases, it prints the number of requests, the seconds
// until the last answer, and the number of connections that have broken since they were open. At the
// end of the input, it asks the server to close each connection.
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

// Number of unanswered requests on open connections.
#define WINDOW 64
#define SILENCE_MS_MAX 40000
#define REQUEST "GET / HTTP/1.1\r\nHost: bench\r\n"

enum phase { OPEN, USE, CLOSE };

static struct sockaddr_in server = { .sin_family = AF_INET };
static int poller, count, broken;
// Ring of the sockets without an unanswered request.
static int *idle;
static long taken, returned;

static double now(void)
{
	struct timespec time;
	clock_gettime(CLOCK_MONOTONIC, &time);
	return time.tv_sec + time.tv_nsec / 1e9;
}

static void watch(int operation, int fd, unsigned events)
{
	struct epoll_event event = { .events = events, .data.fd = fd };
	if (epoll_ctl(poller, operation, fd, &event) < 0)
		err(1, "epoll_ctl");
}

static void request(int fd, enum phase phase)
{
	const char *text = phase == CLOSE ? REQUEST "Connection: close\r\n\r\n" : REQUEST "\r\n";
	if (send(fd, text, strlen(text), MSG_NOSIGNAL) < 0 && phase == OPEN)
		err(1, "send");
}

static void begin(int fd, enum phase phase)
{
	if (phase != OPEN)
		return request(fd, phase);
	if (connect(fd, (struct sockaddr *)&server, sizeof server) < 0 && errno != EINPROGRESS)
		err(1, "connect");
	watch(EPOLL_CTL_ADD, fd, EPOLLOUT);
}

// Returns 1 if the event ends a request. An answer fits into one segment.
static int serve(struct epoll_event event, enum phase phase)
{
	int fd = event.data.fd;
	if (event.events & EPOLLOUT) {
		request(fd, phase);
		watch(EPOLL_CTL_MOD, fd, EPOLLIN);
		return 0;
	}
	char answer[1024];
	ssize_t length = recv(fd, answer, sizeof answer, 0);
	if (length <= 0 && phase == USE) {
		broken++;
		return close(fd) == 0;
	}
	if (length < 0)
		err(1, "recv");
	if (phase == CLOSE)
		return length == 0 && close(fd) == 0;
	if (length < 12 || memcmp(answer, "HTTP/1.1 200", 12) != 0)
		errx(1, "expected the status 200, got \"%.*s\"", (int)length, answer);
	idle[returned++ % count] = fd;
	return 1;
}

static void run(enum phase phase, int window, double seconds)
{
	long begun = 0, answered = 0;
	double start = now();
	for (long all = count - broken;;) {
		int has_time = now() - start < seconds;
		for (; taken < returned && begun - answered < window && (begun < all || has_time); begun++)
			begin(idle[taken++ % count], phase);
		if (answered == begun)
			break;
		struct epoll_event events[256];
		int ready = epoll_wait(poller, events, 256, SILENCE_MS_MAX);
		if (ready == 0)
			errx(1, "%ld requests got no answer", begun - answered);
		for (int index = 0; index < ready; index++)
			answered += serve(events[index], phase);
	}
	printf("%ld %f %d\n", answered, now() - start, broken);
	fflush(stdout);
}

int main(int argc, char **argv)
{
	if (argc != 5 || inet_pton(AF_INET, argv[1], &server.sin_addr) != 1)
		errx(1, "expected http-client ADDRESS PORT CONNECTIONS OPENING");
	server.sin_port = htons(atoi(argv[2]));
	count = atoi(argv[3]);
	poller = epoll_create1(0);
	idle = calloc(count, sizeof *idle);
	for (; returned < count; returned++) {
		idle[returned] = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
		if (idle[returned] < 0)
			err(1, "socket %ld of %d", returned + 1, count);
	}
	run(OPEN, atoi(argv[4]), 0);
	for (double seconds; scanf("%lf", &seconds) == 1;)
		run(USE, WINDOW, seconds);
	run(CLOSE, WINDOW, 0);
}
