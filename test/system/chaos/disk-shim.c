/*
 * Preloaded into a node: fsync and fdatasync that fail or take their time, and writes to files opened with O_DSYNC, as
 * the log is; as the first byte of the file named by CHAOS_DISK says. Behind it are two counters of how often that was
 * done. Everything else is the system's own.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

struct control {
  volatile uint8_t mode; /* 0 as ever, 1 fails with EIO, 2 takes 200 ms */
  uint8_t unused[7];
  volatile uint64_t failed;
  volatile uint64_t slowed;
};

static struct control *control;

__attribute__((constructor)) static void open_control(void) {
  const char *path = getenv("CHAOS_DISK");
  if (path == NULL) return;
  int file = open(path, O_RDWR | O_CLOEXEC);
  if (file < 0) return;
  void *at = mmap(NULL, sizeof(struct control), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  close(file);
  if (at != MAP_FAILED) control = at;
}

/* Whether the call is to fail. */
static int is_disturbed(void) {
  if (control == NULL || control->mode == 0) return 0;
  if (control->mode == 1) {
    __atomic_fetch_add(&control->failed, 1, __ATOMIC_RELAXED);
    errno = EIO;
    return 1;
  }
  __atomic_fetch_add(&control->slowed, 1, __ATOMIC_RELAXED);
  usleep(200 * 1000);
  return 0;
}

int fsync(int file) {
  return is_disturbed() ? -1 : ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(file);
}

int fdatasync(int file) {
  return is_disturbed() ? -1 : ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(file);
}

static int is_synchronous(int file) {
  return control != NULL && control->mode != 0 && (fcntl(file, F_GETFL) & O_DSYNC) != 0;
}

typedef ssize_t (*write_at)(int, const void *, size_t, off_t);

/* What libuv calls for a write at a position, by the name that the C library gives it. */
ssize_t pwrite(int file, const void *bytes, size_t size, off_t at) {
  if (is_synchronous(file) && is_disturbed()) return -1;
  return ((write_at)dlsym(RTLD_NEXT, "pwrite"))(file, bytes, size, at);
}

ssize_t pwrite64(int file, const void *bytes, size_t size, off_t at) {
  if (is_synchronous(file) && is_disturbed()) return -1;
  return ((write_at)dlsym(RTLD_NEXT, "pwrite64"))(file, bytes, size, at);
}
