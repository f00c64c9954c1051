/* The process that compiled shims are forked from: `zygote.py` for scripts that need no more than that.

    zygote CODE PYTHON SOCKET       see `struct surroundings`

    to the zygote    a request: fields that a zero byte ends, see `croncord/node/process/launcher.py`
    from the zygote  JSON {"event": "ready" | "failed" | "gone" | "declined", "wish", "detail", "meta"}

`declined` says that nothing was forked, because the shim cannot be born in its control group: then
`zygote.py` has to start it. `gone` is said of shims that did not say themselves what became of them. */

#define _GNU_SOURCE
#include "shim.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { REQUEST_BYTES = 64 * 1024, FIELDS_MAX = 4096, GROUP_TRIES = 5 };

/* From linux/sched.h, which is missing with musl and lacks these before Linux 5.7. */
#ifndef SYS_clone3
#define SYS_clone3 435
#endif
static const uint64_t INTO_CGROUP = 0x200000000;
struct clone_request {
    uint64_t flags, pidfd, child_tid, parent_tid, exit_signal, stack, stack_size, tls, set_tid, set_tid_size, cgroup;
};

struct child {
    pid_t pid;
    char *id, *cgroup;
};

struct surroundings common;
const int IGNORED[] = {SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGPIPE, SIGXFSZ, 0};

static struct child *children;
static size_t child_count, child_room;

bool read_text(const char *path, char *text, size_t size) {
    int file = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t length = file < 0 ? -1 : read(file, text, size - 1);
    if (file >= 0) close(file);
    text[length < 0 ? 0 : length] = 0;
    return length >= 0;
}

void tell(const char *event, const char *id, const char *detail, const char *meta) {
    char message[1024];
    int length = snprintf(message, sizeof message,
                          "{\"event\": \"%s\", \"wish\": \"%s\", \"detail\": \"%s\", \"meta\": %s}", event, id,
                          detail, meta);
    send(common.daemon, message, (size_t)length, MSG_NOSIGNAL);
}

/* The fields are cut out of the text, which stays in use. */
static bool parse(char *text, size_t length, struct request *it) {
    static char *fields[FIELDS_MAX + 1];
    size_t count = 0;
    for (char *at = text; at < text + length && count < FIELDS_MAX; at += strlen(at) + 1) fields[count++] = at;
    if (count < 8 || text[length - 1] != 0) return false;
    *it = (struct request){.id = fields[0], .directory = fields[1], .cgroup = fields[2], .latch = atoll(fields[3]),
                           .workdir = fields[4], .script = fields[5]};
    long long arguments, umask, uid, gid;
    int end;
    if (sscanf(fields[6], "%lf %lf %lld %lld %lld %lld %lld%n", &it->not_before, &it->timeout_seconds,
               &it->head_bytes, &umask, &arguments, &uid, &gid, &end) != 7)
        return false;
    it->umask = (mode_t)umask;
    it->is_other = uid >= 0;
    it->uid = (uid_t)uid;
    it->gid = (gid_t)gid;
    for (char *at = fields[6] + end; *at && it->group_count < GROUPS_MAX;)
        it->groups[it->group_count++] = (gid_t)strtoll(at, &at, 10);
    /* Both lists end with NULL: the field between them is empty and makes room for that. */
    if (arguments < 1 || 7 + (size_t)arguments >= count) return false;
    fields[7 + arguments] = fields[count] = NULL;
    it->argv = fields + 7;
    it->environment = it->argv + arguments + 1;
    return true;
}

static int make_group(const char *directory) {
    char home[4096];
    snprintf(home, sizeof home, "%s", directory);
    *strrchr(home, '/') = 0;
    /* The last run of a node to end takes away what it is made in, perhaps at this moment. */
    for (int i = 0; i < GROUP_TRIES; i++) {
        if (mkdir(directory, 0755) == 0 || errno == EEXIST) return open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (errno != ENOENT) break;
        mkdir(home, 0755);
    }
    return -1;
}

/* Fork as `cgroup_fork.py` does, into that control group if one is given. */
static pid_t fork_into(const char *cgroup) {
    if (!*cgroup) return fork();
    int place = make_group(cgroup);
    if (place < 0) return -1;
    struct clone_request wanted = {.flags = INTO_CGROUP, .exit_signal = SIGCHLD, .cgroup = (unsigned)place};
    pid_t pid = (pid_t)syscall(SYS_clone3, &wanted, sizeof wanted);
    close(place);
    return pid;
}

static void serve(char *text, size_t length) {
    static struct request it;
    if (child_count == child_room) {
        struct child *more = realloc(children, (child_room + 256) * sizeof *children);
        if (!more) return tell("declined", text, "out of memory", "null");
        children = more;
        child_room += 256;
    }
    if (!parse(text, length, &it)) return tell("declined", text, "invalid request", "null");
    pid_t pid = fork_into(it.cgroup);
    if (pid == 0) become_shim(&it);
    if (pid < 0) return tell("declined", it.id, strerror(errno), "null");
    children[child_count++] = (struct child){pid, strdup(it.id), strdup(it.cgroup)};
}

static void reap(void) {
    int status;
    for (pid_t pid; (pid = waitpid(-1, &status, WNOHANG)) > 0;)
        for (size_t i = 0; i < child_count; i++)
            if (children[i].pid == pid) {
                struct child it = children[i];
                children[i] = children[--child_count];
                if (status != 0) tell("gone", it.id, "", "null");
                if (*it.cgroup) rmdir(it.cgroup); /* the daemon tries again if somebody lives there */
                free(it.id);
                free(it.cgroup);
                break;
            }
}

int main(int argc, char **argv) {
    static char text[REQUEST_BYTES];
    sigset_t watched;
    if (argc != 4) return 2;
    common.code = atoi(argv[1]);
    common.python = argv[2];
    common.daemon = atoi(argv[3]);
    for (int i = 0; i < 2; i++) fcntl(i ? common.code : common.daemon, F_SETFD, FD_CLOEXEC);
    /* What a script reads is empty, and a shim holds nothing of the daemon's. */
    if (close(0) != 0 || open("/dev/null", O_RDONLY) != 0 || dup2(1, 2) != 2) return 1;
    if (!read_text("/proc/sys/kernel/random/boot_id", common.boot_id, sizeof common.boot_id)) return 1;
    common.boot_id[strcspn(common.boot_id, "\n")] = 0;
    /* Whoever started the daemon may have had some ignored: no script is to inherit that. */
    for (int number = 1; number < NSIG; number++) signal(number, SIG_DFL);
    for (const int *number = IGNORED; *number; number++) signal(*number, SIG_IGN);
    sigemptyset(&watched);
    sigaddset(&watched, SIGCHLD);
    sigprocmask(SIG_SETMASK, &watched, NULL);
    common.signals = signalfd(-1, &watched, SFD_NONBLOCK | SFD_CLOEXEC);
    if (common.signals < 0) return 1;

    struct pollfd polled[] = {{common.signals, POLLIN, 0}, {common.daemon, POLLIN, 0}};
    for (;;) {
        struct signalfd_siginfo ignored;
        poll(polled, 2, -1);
        while (read(common.signals, &ignored, sizeof ignored) > 0) continue;
        reap();
        if (polled[1].revents) {
            ssize_t length = recv(common.daemon, text, sizeof text, 0);
            if (length <= 0) return 0; /* the daemon is gone; its shims go on */
            serve(text, (size_t)length);
        }
    }
}
