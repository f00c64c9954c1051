/* What `zygote.c` tells `shim.c`. */

#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

enum { GROUPS_MAX = 256 };

struct request {
    const char *id, *directory, *cgroup, *workdir, *script; /* cgroup: empty for none */
    double not_before, timeout_seconds;                      /* below 0: no limit */
    long long head_bytes;
    off_t latch; /* see `ask_ahead` in `launcher.py` */
    mode_t umask;
    bool is_other; /* whether the script's process has to change its user */
    uid_t uid;
    gid_t gid, groups[GROUPS_MAX];
    size_t group_count;
    char **argv, **environment;
};

struct surroundings {
    int daemon, signals; /* descriptors: the socket to the daemon, and a signalfd for SIGCHLD */
    int code;            /* what a shim becomes: descriptor of an archive, and the program that runs it */
    const char *python;
    char boot_id[64];
};

extern struct surroundings common;
extern const int IGNORED[]; /* signals, ended by 0 */

bool read_text(const char *path, char *text, size_t size);

/* Tell the daemon; `meta` is JSON. */
void tell(const char *event, const char *id, const char *detail, const char *meta);

/* Turn this freshly forked process into the shim of that request, until the script's end. */
_Noreturn void become_shim(struct request *it);
