/* Gives one process its own wall clock, a network that can be cut, and a disk that forgets what was not flushed.
 *
 *   SHIM_CONTROL  a file with `struct control`, which the checker changes while the process runs
 *   SHIM_DATA     the data directory, as an absolute path
 *   SHIM_UNDO     a folder on the same file system, for the journal and for a link to each file that it names
 *
 * Before each change below SHIM_DATA, the journal gets what is needed to undo it. A flush takes a few milliseconds and is
 * then noted there; it does not reach the real disk. After a kill, power_cut.go undoes the changes that no flush has covered.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <netinet/in.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) ({ static __typeof__(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name); real; })

struct control { int64_t clock_seconds, flush_microseconds, flushes_lie, flushes_are_held; uint8_t blocked[65536]; };
/* `size` bytes follow the head: the former content, or one or two paths. */
struct head { int64_t kind, inode, offset, length, former_size, size; };
enum { WRITE = 1, TRUNCATE, FLUSH, CREATE, RENAME, UNLINK };

static volatile struct control *control;
static const char *data, *undo;
static int journal = -1;

__attribute__((constructor)) static void begin(void) {
  char path[PATH_MAX];
  data = getenv("SHIM_DATA"), undo = getenv("SHIM_UNDO");
  control = mmap(NULL, sizeof *control, PROT_READ, MAP_SHARED, open(getenv("SHIM_CONTROL"), O_RDONLY | O_CLOEXEC), 0);
  snprintf(path, sizeof path, "%s/journal", undo);
  journal = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  if (control == MAP_FAILED || journal < 0) abort();
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = REAL(clock_gettime)(clock, time);
  if (control && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) time->tv_sec += control->clock_seconds;
  return result;
}

ssize_t sendmsg(int socket, const struct msghdr *message, int flags) {
  if (!message->msg_name || !control->blocked[ntohs(((struct sockaddr_in *)message->msg_name)->sin_port)])
    return REAL(sendmsg)(socket, message, flags);
  ssize_t length = 0;
  for (size_t i = 0; i < message->msg_iovlen; i++) length += message->msg_iov[i].iov_len;
  return length;
}

static int is_data(const char *path) { return data && !strncmp(path, data, strlen(data)); }

static void note(struct head head, const void *bytes) {
  struct iovec parts[] = {{&head, sizeof head}, {(void *)bytes, head.size}};
  REAL(writev)(journal, parts, 2);
}

/* Keeps a file reachable under its inode's number, whatever becomes of its name. */
static int64_t keep(const char *path) {
  char link[PATH_MAX];
  struct stat status;
  if (stat(path, &status)) return 0;
  snprintf(link, sizeof link, "%s/%lu", undo, status.st_ino);
  linkat(AT_FDCWD, path, AT_FDCWD, link, AT_SYMLINK_FOLLOW);
  return status.st_ino;
}

static int is_watched(int file, struct stat *status, char *link) {
  char path[PATH_MAX] = {0};
  if (fstat(file, status) || !(S_ISREG(status->st_mode) || S_ISDIR(status->st_mode))) return 0;
  sprintf(link, "/proc/self/fd/%d", file);
  return readlink(link, path, sizeof path - 1) > 0 && is_data(path);
}

/* An offset of -1 is the file's position. */
static void save(int kind, int file, int64_t offset, int64_t length) {
  char link[32];
  struct stat status;
  if (!is_watched(file, &status, link)) return;
  if (offset < 0) offset = fcntl(file, F_GETFL) & O_APPEND ? status.st_size : lseek(file, 0, SEEK_CUR);
  int64_t size = status.st_size - offset < length ? status.st_size - offset : length;
  char *former = calloc(1, size = size < 0 ? 0 : size);
  int reader = open(link, O_RDONLY | O_CLOEXEC);
  if (pread(reader, former, size, offset) < 0) abort();
  close(reader);
  note((struct head){kind, keep(link), offset, length, status.st_size, size}, former);
  free(former);
}

static void note_names(int kind, int64_t inode, const char *path, const char *other) {
  char both[2 * PATH_MAX];
  note((struct head){kind, inode, .size = sprintf(both, "%s\n%s", path, other)}, both);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t offset) {
  save(WRITE, file, offset, length);
  return REAL(pwrite64)(file, bytes, length, offset);
}

ssize_t write(int file, const void *bytes, size_t length) {
  save(WRITE, file, -1, length);
  return REAL(write)(file, bytes, length);
}

int ftruncate64(int file, off64_t size) {
  save(TRUNCATE, file, size, INT64_MAX);
  return REAL(ftruncate64)(file, size);
}

int open64(const char *path, int flags, ...) {
  va_list rest;
  va_start(rest, flags);
  int mode = va_arg(rest, int);
  va_end(rest);
  if (!is_data(path)) return REAL(open64)(path, flags, mode);
  if (flags & O_CREAT && access(path, F_OK)) note_names(CREATE, 0, path, path);
  int file = REAL(open64)(path, flags & ~O_TRUNC, mode);
  if (file >= 0 && flags & O_TRUNC) ftruncate64(file, 0);
  return file;
}

int rename(const char *from, const char *to) {
  if (is_data(from) && !access(from, F_OK)) note_names(RENAME, keep(to), from, to);
  return REAL(rename)(from, to);
}

int unlink(const char *path) {
  if (is_data(path) && !access(path, F_OK)) note_names(UNLINK, keep(path), path, path);
  return REAL(unlink)(path);
}

/* A flush covers what the journal had when it began. */
int fsync(int file) {
  char link[32];
  struct stat status, noted;
  if (!is_watched(file, &status, link)) return 0;
  fstat(journal, &noted);
  usleep(random() % (control->flush_microseconds + 1));
  while (control->flushes_are_held) usleep(1000);
  if (!control->flushes_lie) note((struct head){FLUSH, status.st_ino, .offset = noted.st_size}, NULL);
  return 0;
}

int fdatasync(int file) { return fsync(file); }

/* This call promises no durability, so it need not do anything. */
int sync_file_range(int file, off64_t offset, off64_t length, unsigned flags) {
  (void)file, (void)offset, (void)length, (void)flags;
  return 0;
}
