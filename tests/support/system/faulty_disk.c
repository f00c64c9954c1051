/* A disk with moments of weakness, for programs that are started with this in LD_PRELOAD.
 *
 * SHAKY_DISK names a directory. A file in it asks for a fault on files whose path contains its text:
 *
 *   root    the next write of LMDB's page that names the newest state fails with EIO, once
 *   write   the next pwrite or write fails with EIO, once
 *   flush   the next fsync or fdatasync fails with EIO, once
 *   full    every write fails with ENOSPC while the file is there
 *   slow    "MILLISECONDS TEXT": every fsync or fdatasync takes so much longer
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>
#include <unistd.h>

/* Of a path. Python's signal handlers write too, and their stack is small. */
#define LONGEST 512

static char *place(const char *fault, char *path) {
    const char *directory = getenv("SHAKY_DISK");
    if (!directory) return NULL;
    snprintf(path, LONGEST, "%s/%s", directory, fault);
    return path;
}

/* What the file of a fault says; 0 when there is none. */
static int wish(const char *fault, char *text) {
    char path[LONGEST];
    if (!place(fault, path)) return 0;
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0) return 0;
    ssize_t size = read(file, text, LONGEST - 1);
    close(file);
    if (size < 0) return 0;
    text[size] = 0;
    return 1;
}

static int is_in(int file, const char *text) {
    char link[64], target[LONGEST];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t size = readlink(link, target, sizeof target - 1);
    if (size < 0) return 0;
    target[size] = 0;
    return strstr(target, text) != NULL;
}

/* Whether the fault is wished for this file; it is taken back, so that it comes once. */
static int once(const char *fault, int file) {
    char text[LONGEST], path[LONGEST];
    if (!wish(fault, text) || !is_in(file, text)) return 0;
    return unlink(place(fault, path)) == 0;
}

static int refuses(int file, size_t size) {
    char text[LONGEST];
    int is_root = size >= 100 && size <= 140 && (fcntl(file, F_GETFL) & O_DSYNC);
    if (wish("full", text) && is_in(file, text)) errno = ENOSPC;
    else if ((is_root && once("root", file)) || once("write", file)) errno = EIO;
    else return 0;
    return 1;
}

#define PWRITE(name, offset_t)                                                        \
    ssize_t name(int file, const void *data, size_t size, offset_t at) {              \
        static ssize_t (*real)(int, const void *, size_t, offset_t);                  \
        if (!real) real = dlsym(RTLD_NEXT, #name);                                    \
        return refuses(file, size) ? -1 : real(file, data, size, at);                 \
    }
PWRITE(pwrite, off_t)
PWRITE(pwrite64, off64_t)

ssize_t write(int file, const void *data, size_t size) {
    static ssize_t (*real)(int, const void *, size_t);
    if (!real) real = dlsym(RTLD_NEXT, "write");
    return refuses(file, size) ? -1 : real(file, data, size);
}

#define FLUSH(name)                                                                   \
    int name(int file) {                                                              \
        static int (*real)(int);                                                      \
        char text[LONGEST];                                                           \
        if (!real) real = dlsym(RTLD_NEXT, #name);                                    \
        if (wish("slow", text)) {                                                     \
            char *rest;                                                               \
            long milliseconds = strtol(text, &rest, 10);                              \
            if (is_in(file, rest + (*rest == ' '))) usleep(1000 * milliseconds);      \
        }                                                                             \
        if (once("flush", file)) {                                                    \
            errno = EIO;                                                              \
            return -1;                                                                \
        }                                                                             \
        return real(file);                                                            \
    }
FLUSH(fsync)
FLUSH(fdatasync)
