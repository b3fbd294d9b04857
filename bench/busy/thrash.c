// thrash MEGABYTES FILE: takes that much memory, prints "ready", and then keeps the rest of the
// memory and the disk busy with a file, until it is killed.
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <unistd.h>

enum { MEGABYTE = 1 << 20, FILE_MEGABYTES = 512, WRITE_MEGABYTES = 8, READERS = 3 };

int main(int count, char **args) {
  if (count != 3) return 2;
  size_t bytes = atol(args[1]) * MEGABYTE, file_bytes = (size_t)FILE_MEGABYTES * MEGABYTE;
  int fd = open(args[2], O_RDWR | O_CREAT, 0600);
  if (posix_fallocate(fd, 0, file_bytes) != 0) return 1;
  // The kernel protects the pages of programs from others, but not from those of other programs.
  volatile char *file = mmap(0, file_bytes, PROT_READ | PROT_EXEC, MAP_SHARED, fd, 0);
  if (file == MAP_FAILED) return 1;
  for (int reader = 1; reader <= READERS; reader++) {
    if (fork() != 0) continue;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    for (srandom(reader);;) file[random() % file_bytes];
  }
  char *memory = mmap(0, bytes, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
  if (memory == MAP_FAILED) return 1;
  dprintf(1, "ready\n");
  for (off_t at = 0;; at = (at + WRITE_MEGABYTES) % FILE_MEGABYTES) {
    if (pwrite(fd, memory, WRITE_MEGABYTES * MEGABYTE, at * MEGABYTE) < 0 || fsync(fd) < 0) return 1;
  }
}
