// A read-only view of the directory in SLOW_FS_ROOT that answers each call after 2 ms, as a file server does.
#define FUSE_USE_VERSION 312
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define DELAY_US 2000

// Waits, and returns the real path.
static const char *serve(const char *path) {
  static _Thread_local char real[PATH_MAX];
  usleep(DELAY_US);
  snprintf(real, sizeof real, "%s%s", getenv("SLOW_FS_ROOT"), path);
  return real;
}

static void *init(struct fuse_conn_info *connection, struct fuse_config *config) {
  connection->want |= connection->capable & FUSE_CAP_PARALLEL_DIROPS;
  config->use_ino = 1;
  return NULL;
}

static int get_attributes(const char *path, struct stat *status, struct fuse_file_info *file) {
  return lstat(serve(path), status) ? -errno : 0;
}

static int list_xattrs(const char *path, char *names, size_t len) {
  serve(path);
  return 0;
}

static int read_dir(const char *path, void *out, fuse_fill_dir_t add, off_t offset, struct fuse_file_info *file,
                    enum fuse_readdir_flags flags) {
  DIR *dir = opendir(serve(path));
  if (!dir) return -errno;
  for (struct dirent *entry; (entry = readdir(dir));) {
    struct stat status = {.st_ino = entry->d_ino, .st_mode = DTTOIF(entry->d_type)};
    add(out, entry->d_name, &status, 0, 0);
  }
  return closedir(dir);
}

static int open_file(const char *path, struct fuse_file_info *file) {
  int fd = open(serve(path), O_RDONLY);
  file->fh = fd;
  return fd < 0 ? -errno : 0;
}

static int read_file(const char *path, char *out, size_t len, off_t offset, struct fuse_file_info *file) {
  serve(path);
  ssize_t count = pread(file->fh, out, len, offset);
  return count < 0 ? -errno : count;
}

static int close_file(const char *path, struct fuse_file_info *file) { return close(file->fh); }

int main(int argc, char **argv) {
  struct fuse_operations calls = {.init = init, .getattr = get_attributes, .listxattr = list_xattrs,
                                  .readdir = read_dir, .open = open_file, .read = read_file, .release = close_file};
  return fuse_main(argc, argv, &calls, NULL);
}
