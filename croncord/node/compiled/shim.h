/* Declarations shared by `zygote.c` and `shim.c`. */

#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

enum { GROUPS_MAX = 256 };
#define OOM_SCORE_FILE "/proc/self/oom_score_adj"

struct request {
    const char *id, *directory, *cgroup, *workdir, *script; /* cgroup: empty for none */
    double not_before, timeout_seconds;                      /* negative: no timeout */
    long long head_bytes;
    off_t latch; /* see `ask_ahead` in `launcher.py` */
    mode_t umask;
    bool may_fall_back; /* whether `workdir` is only the home directory, which may be missing */
    bool switches_user; /* whether the script's process has to change its user */
    uid_t uid;
    gid_t gid, groups[GROUPS_MAX];
    size_t group_count;
    char **argv, **environment;
};

struct context {
    int daemon, signals; /* descriptors: the socket to the daemon, and a signalfd for SIGCHLD */
    int code;            /* the Python shim: the descriptor of its archive, and its interpreter */
    const char *python;
    char boot_id[64];
    char script_oom_score[16]; /* empty if it cannot be read */
};

extern struct context common;
extern const int IGNORED[]; /* signal numbers, terminated by 0 */

bool read_text(const char *path, char *text, size_t size);

/* Send an event to the daemon; `meta` is JSON. */
void send_event(const char *event, const char *id, const char *detail, const char *meta);

/* Become the script of a Python shim; see `_spawn_as_user` in `shim/spawn.py`. */
_Noreturn void exec_as_user(struct request *it);

/* Run this newly forked process as the request's shim until the script exits. */
_Noreturn void become_shim(struct request *it);
