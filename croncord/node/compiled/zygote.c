/* The fork server for compiled shims, and the C counterpart of `shim/zygote.py`.

    zygote CODE PYTHON SOCKET       see `struct context`
    zygote --switch-user USER DIRECTORY SCRIPT ARGUMENT...       see `switch_user`

    to the zygote    a request of NUL-terminated fields, see `croncord/node/process/launcher.py`
    from the zygote  JSON {"event": "ready" | "failed" | "gone" | "declined", "wish", "detail", "meta"}

`wish` is the request ID. `declined` means that nothing was forked, for example because the shim cannot be
created in its cgroup; the Python zygote must then start it. `gone` means that a shim exited abnormally,
possibly without sending an event of its own. */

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

enum { REQUEST_BYTES = 64 * 1024, FIELDS_MAX = 4096, CGROUP_TRIES = 5 };
enum { OOM_SCORE_STEP = 900, OOM_SCORE_MAX = 1000 }; /* see `shim/spawn.py` */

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

struct context common;
const int IGNORED[] = {SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGPIPE, SIGXFSZ, 0};

static struct child *children;
static size_t child_count, child_capacity;

bool read_text(const char *path, char *text, size_t size) {
    int file = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t length = file < 0 ? -1 : read(file, text, size - 1);
    if (file >= 0) close(file);
    text[length < 0 ? 0 : length] = 0;
    return length >= 0;
}

void send_event(const char *event, const char *id, const char *detail, const char *meta) {
    char message[1024];
    int length = snprintf(message, sizeof message,
                          "{\"event\": \"%s\", \"wish\": \"%s\", \"detail\": \"%s\", \"meta\": %s}", event, id,
                          detail, meta);
    send(common.daemon, message, (size_t)length, MSG_NOSIGNAL);
}

/* `text` has "home" for `may_fall_back` or else "own", the user and group (-1 for no switch), and more groups. */
static bool parse_user(char *text, struct request *it) {
    char directory[5];
    long long uid, gid;
    int end;
    if (sscanf(text, " %4[a-z] %lld %lld%n", directory, &uid, &gid, &end) != 3) return false;
    it->may_fall_back = strcmp(directory, "home") == 0;
    it->switches_user = uid >= 0;
    it->uid = (uid_t)uid;
    it->gid = (gid_t)gid;
    char *at = text + end;
    while (*at && it->group_count < GROUPS_MAX) it->groups[it->group_count++] = (gid_t)strtoll(at, &at, 10);
    return *at == 0;
}

/* Each variable has a prefix, so that those of the job, such as LD_PRELOAD, do not affect this process. */
static int switch_user(char **argv) {
    static const char prefix[] = "SCRIPT_";
    struct request it = {.workdir = argv[3], .script = argv[4], .argv = argv + 5, .environment = environ};
    if (!parse_user(argv[2], &it)) return 2;
    for (char **variable = environ; *variable; variable++) {
        if (strncmp(*variable, prefix, strlen(prefix)) != 0) return 2;
        *variable += strlen(prefix);
    }
    exec_as_user(&it);
}

/* The request points into `text`, which must outlive it. */
static bool parse(char *text, size_t length, struct request *it) {
    static char *fields[FIELDS_MAX + 1];
    size_t count = 0;
    for (char *at = text; at < text + length && count < FIELDS_MAX; at += strlen(at) + 1) fields[count++] = at;
    if (count < 8 || text[length - 1] != 0) return false;
    *it = (struct request){.id = fields[0], .directory = fields[1], .cgroup = fields[2], .latch = atoll(fields[3]),
                           .workdir = fields[4], .script = fields[5]};
    long long arguments, umask;
    int end;
    if (sscanf(fields[6], "%lf %lf %lld %lld %lld%n", &it->not_before, &it->timeout_seconds,
               &it->head_bytes, &umask, &arguments, &end) != 5 || !parse_user(fields[6] + end, it))
        return false;
    it->umask = (mode_t)umask;
    /* Both lists are NULL-terminated. The empty field between them is the slot for the first NULL. */
    if (arguments < 1 || 7 + (size_t)arguments >= count) return false;
    fields[7 + arguments] = fields[count] = NULL;
    it->argv = fields + 7;
    it->environment = it->argv + arguments + 1;
    return true;
}

static int create_cgroup(const char *directory) {
    char parent[4096];
    snprintf(parent, sizeof parent, "%s", directory);
    *strrchr(parent, '/') = 0;
    /* Retry, because the node's last active run removes the parent cgroup when it ends. */
    for (int i = 0; i < CGROUP_TRIES; i++) {
        if (mkdir(directory, 0755) == 0 || errno == EEXIST) return open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (errno != ENOENT) break;
        mkdir(parent, 0755);
    }
    return -1;
}

/* Fork into the cgroup, if one is given, like `shim/cgroup_fork.py`. */
static pid_t fork_into(const char *cgroup) {
    if (!*cgroup) return fork();
    int cgroup_fd = create_cgroup(cgroup);
    if (cgroup_fd < 0) return -1;
    struct clone_request args = {.flags = INTO_CGROUP, .exit_signal = SIGCHLD, .cgroup = (unsigned)cgroup_fd};
    pid_t pid = (pid_t)syscall(SYS_clone3, &args, sizeof args);
    close(cgroup_fd);
    return pid;
}

static void serve(char *text, size_t length) {
    static struct request it;
    if (child_count == child_capacity) {
        struct child *more = realloc(children, (child_capacity + 256) * sizeof *children);
        if (!more) return send_event("declined", text, "out of memory", "null");
        children = more;
        child_capacity += 256;
    }
    if (!parse(text, length, &it)) return send_event("declined", text, "invalid request", "null");
    pid_t pid = fork_into(it.cgroup);
    if (pid == 0) become_shim(&it);
    if (pid < 0) return send_event("declined", it.id, strerror(errno), "null");
    children[child_count++] = (struct child){pid, strdup(it.id), strdup(it.cgroup)};
}

static void reap(void) {
    int status;
    for (pid_t pid; (pid = waitpid(-1, &status, WNOHANG)) > 0;)
        for (size_t i = 0; i < child_count; i++)
            if (children[i].pid == pid) {
                struct child it = children[i];
                children[i] = children[--child_count];
                if (status != 0) send_event("gone", it.id, "", "null");
                if (*it.cgroup) rmdir(it.cgroup); /* the daemon retries if it still has processes */
                free(it.id);
                free(it.cgroup);
                break;
            }
}

int main(int argc, char **argv) {
    static char text[REQUEST_BYTES];
    sigset_t watched;
    if (argc > 5 && strcmp(argv[1], "--switch-user") == 0) return switch_user(argv);
    if (argc != 4) return 2;
    common.code = atoi(argv[1]);
    common.python = argv[2];
    common.daemon = atoi(argv[3]);
    for (int i = 0; i < 2; i++) fcntl(i ? common.code : common.daemon, F_SETFD, FD_CLOEXEC);
    /* Scripts get an empty stdin, and shims must not keep the daemon's streams open. */
    if (close(0) != 0 || open("/dev/null", O_RDONLY) != 0 || dup2(1, 2) != 2) return 1;
    if (!read_text("/proc/sys/kernel/random/boot_id", common.boot_id, sizeof common.boot_id)) return 1;
    common.boot_id[strcspn(common.boot_id, "\n")] = 0;
    if (read_text(OOM_SCORE_FILE, text, sizeof text)) {
        int score = atoi(text) + OOM_SCORE_STEP;
        sprintf(common.script_oom_score, "%d", score < OOM_SCORE_MAX ? score : OOM_SCORE_MAX);
    }
    /* Scripts must not inherit signals that the daemon's parent process ignored. */
    for (int number = 1; number < NSIG; number++) signal(number, SIG_DFL);
    for (const int *number = IGNORED; *number; number++) signal(*number, SIG_IGN);
    sigemptyset(&watched);
    sigaddset(&watched, SIGCHLD);
    sigprocmask(SIG_SETMASK, &watched, NULL);
    common.signals = signalfd(-1, &watched, SFD_NONBLOCK | SFD_CLOEXEC);
    if (common.signals < 0) return 1;
    sigaddset(&watched, SIGTERM); /* see `hold_sigterm` in `shim/supervisor.py` */
    sigprocmask(SIG_SETMASK, &watched, NULL);

    struct pollfd polled[] = {{common.signals, POLLIN, 0}, {common.daemon, POLLIN, 0}};
    for (;;) {
        struct signalfd_siginfo ignored;
        poll(polled, 2, -1);
        while (read(common.signals, &ignored, sizeof ignored) > 0) continue;
        reap();
        if (polled[1].revents) {
            ssize_t length = recv(common.daemon, text, sizeof text, 0);
            if (length <= 0) return 0; /* the daemon has exited; the shims keep running */
            serve(text, (size_t)length);
        }
    }
}
