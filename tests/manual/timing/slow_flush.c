/* Makes the disk of one process slow: each flush (fdatasync, fsync) takes so many milliseconds longer.
 *
 *     gcc -shared -fPIC -o slow_flush.so slow_flush.c -ldl
 *     echo 60 > flush
 *     LD_PRELOAD=$PWD/slow_flush.so SLOW_FLUSH=$PWD/flush quorate run --config n1.toml
 *
 * The file that SLOW_FLUSH names is read at each flush, so the time can change while the process runs; several
 * processes can share it. The data are flushed first and the time passes afterwards, as with a disk that is far away.
 * Linux with a dynamically linked program only.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static long milliseconds(void) {
  const char *name = getenv("SLOW_FLUSH");
  FILE *from = name ? fopen(name, "r") : NULL;
  long wait = 0;
  if (from) {
    if (fscanf(from, "%ld", &wait) != 1) wait = 0;
    fclose(from);
  }
  return wait;
}

static int slowly(const char *call, int file) {
  int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, call);
  int result = real(file);
  long wait = milliseconds();
  struct timespec time = {wait / 1000, wait % 1000 * 1000000};
  if (wait > 0) nanosleep(&time, NULL);
  return result;
}

int fdatasync(int file) { return slowly("fdatasync", file); }
int fsync(int file) { return slowly("fsync", file); }
