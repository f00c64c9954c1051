/* What stands beside a running script: `shim.py` for the life of most scripts, in a small program.

It starts the script, writes its output and its result and serves the control socket: the same files and
words as `shim.py`. As soon as there is more to do than to read and to wait (a kill, a time limit, output
beyond the limit, processes left behind, a script that cannot be started), it becomes `shim.py` by exec:
the same process with the same children and open files, see `takeover.py`. So how a tree is ended is
written once. */

#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "shim.h"

enum { LISTENERS = 8, RESULT_BYTES = 16 * 1024, HEADER_BYTES = 8, PAYLOAD_BYTES = 65535 };
enum { STDOUT = 1, STDERR = 2, END = 9 };

static const double WAIT_SECONDS_MAX = 2.5, DRAIN_SECONDS = 2.0, FIRST_LOOK_SECONDS = 0.25, LONGEST_PAUSE_SECONDS = 10.0;

struct listener {
    int socket;
    bool told, owed; /* as in `control.py` */
};

static struct {
    struct request *request;
    int order, spool, result, server, pipes[2];
    struct listener listeners[LISTENERS];
    int listener_count;
    pid_t main;
    int status;
    bool has_ended, has_children;
    double started, ended, capture_started, look_at;
    long long started_ms, room, spool_size, missing, max_rss_bytes, peak_bytes;
    double cpu_seconds;
} run;

static double now(clockid_t clock) {
    struct timespec at;
    clock_gettime(clock, &at);
    return (double)at.tv_sec + (double)at.tv_nsec / 1e9;
}

/* What the shim leaves to Python */

static int inherit(int descriptor) {
    if (descriptor >= 0) fcntl(descriptor, F_SETFD, 0);
    return descriptor;
}

static void hand_over(void) {
    char listeners[LISTENERS * 32] = "", state[2048], code[32];
    for (int i = 0, at = 0; i < run.listener_count; i++) {
        struct listener *it = &run.listeners[i];
        at += snprintf(listeners + at, sizeof listeners - (size_t)at, "%s[%d, %d, %d]", i ? ", " : "",
                       inherit(it->socket), it->told, it->owed);
    }
    snprintf(state, sizeof state,
             "{\"daemon\": %d, \"wish\": \"%s\", \"is_inside\": %d, \"order\": %d, \"spool\": %d, "
             "\"result\": %d, \"server\": %d, \"stdout\": %d, \"stderr\": %d, \"listeners\": [%s], "
             "\"main\": %d, \"status\": %d, \"has_ended\": %d, \"started\": %.6f, \"ended\": %.6f, \"started_ms\": %lld, "
             "\"capture_started\": %.6f, \"room\": %lld, \"spool_size\": %lld, \"missing\": %lld, "
             "\"cpu_seconds\": %.6f, \"max_rss_bytes\": %lld, \"peak_bytes\": %lld}",
             inherit(common.daemon), run.request->id, *run.request->cgroup != 0, inherit(run.order), inherit(run.spool),
             inherit(run.result), inherit(run.server), inherit(run.pipes[0]), inherit(run.pipes[1]), listeners,
             run.main, run.status, run.has_ended, run.started, run.ended, run.started_ms, run.capture_started,
             run.room, run.spool_size, run.missing, run.cpu_seconds, run.max_rss_bytes, run.peak_bytes);
    snprintf(code, sizeof code, "/proc/self/fd/%d", inherit(common.code));
    char *argv[] = {(char *)common.python, "-I", "-S", "-X", "utf8", code, state, NULL};
    char *environment[] = {NULL};
    execve(common.python, argv, environment);
    if (run.main == 0) {
        tell("failed", run.request->id, "cannot start the run's supervisor process", "null");
        _exit(1);
    }
    sleep(1); /* Python was removed: go on watching; a daemon that gets no answer ends the script itself */
}

/* Output */

static void append(int stream, char *frame, size_t length) {
    double milliseconds = (now(CLOCK_BOOTTIME) - run.capture_started) * 1000;
    uint32_t stamp = milliseconds < UINT32_MAX ? (uint32_t)milliseconds : UINT32_MAX;
    unsigned char header[HEADER_BYTES] = {(unsigned char)stream, 0, (unsigned char)(length >> 8),
                                          (unsigned char)length, (unsigned char)(stamp >> 24),
                                          (unsigned char)(stamp >> 16), (unsigned char)(stamp >> 8),
                                          (unsigned char)stamp};
    memcpy(frame, header, HEADER_BYTES);
    for (size_t written = 0; written < HEADER_BYTES + length;) {
        ssize_t part = write(run.spool, frame + written, HEADER_BYTES + length - written);
        if (part < 0) { /* no room, most likely */
            if (ftruncate(run.spool, run.spool_size) == 0 && stream != END) run.missing += (long long)length;
            return;
        }
        written += (size_t)part;
    }
    run.spool_size += (long long)(HEADER_BYTES + length);
}

static void tell_news(void) {
    for (int i = 0; i < run.listener_count; i++) {
        struct listener *it = &run.listeners[i];
        if (it->told)
            it->owed = true;
        else
            it->told = send(it->socket, "d", 1, MSG_NOSIGNAL | MSG_DONTWAIT) != 0;
    }
}

/* Take what there is, at most a frame. */
static void read_pipe(int index) {
    static char frame[HEADER_BYTES + PAYLOAD_BYTES];
    int waiting = 0;
    if (run.room == 0 && ioctl(run.pipes[index], FIONREAD, &waiting) == 0 && waiting > 0) hand_over();
    size_t most = run.room < PAYLOAD_BYTES ? (size_t)run.room : PAYLOAD_BYTES;
    ssize_t length = read(run.pipes[index], frame + HEADER_BYTES, most);
    if (length > 0) {
        append(index == 0 ? STDOUT : STDERR, frame, (size_t)length);
        if (run.missing) hand_over();
        run.room -= length;
        tell_news();
    } else if (length == 0 && (most > 0 || waiting == 0)) {
        close(run.pipes[index]);
        run.pipes[index] = -1;
    }
}

/* The control socket */

static void serve(struct listener *it) {
    char said[256];
    ssize_t length = recv(it->socket, said, sizeof said, MSG_PEEK | MSG_DONTWAIT);
    if (length < 0 && errno == EAGAIN) return;
    if (length <= 0) {
        close(it->socket);
        *it = run.listeners[--run.listener_count];
        return;
    }
    for (ssize_t at = 0; at < length; at += 2)
        if (at + 2 > length || memcmp(said + at, "r\n", 2) != 0) {
            hand_over(); /* which reads it again */
            return;
        }
    recv(it->socket, said, (size_t)length, MSG_DONTWAIT);
    if (it->owed)
        send(it->socket, "d", 1, MSG_NOSIGNAL | MSG_DONTWAIT);
    else
        it->told = false;
    it->owed = false;
}

static void welcome(void) {
    if (run.listener_count == LISTENERS) {
        hand_over();
        return;
    }
    int socket = accept4(run.server, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    /* It may have read before what was written before it was heard: then it is owed to look again. */
    if (socket >= 0) run.listeners[run.listener_count++] = (struct listener){socket, true, run.spool_size > 0};
}

/* Processes */

static void reap(void) {
    struct rusage used;
    int status;
    pid_t pid;
    while ((pid = wait4(-1, &status, WNOHANG, &used)) > 0) {
        run.cpu_seconds += (double)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) +
                           (double)(used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6;
        if (used.ru_maxrss * 1024LL > run.max_rss_bytes) run.max_rss_bytes = used.ru_maxrss * 1024LL;
        if (pid == run.main) {
            run.status = status;
            run.has_ended = true;
            run.ended = now(CLOCK_BOOTTIME);
        }
    }
    run.has_children = pid == 0;
}

/* Put the children of a process behind the others, and return the new number of them. */
static size_t add_children(pid_t **pids, size_t count, pid_t parent) {
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/task", parent);
    DIR *threads = opendir(path);
    for (struct dirent *thread; threads && (thread = readdir(threads));) {
        snprintf(path, sizeof path, "/proc/%d/task/%.20s/children", parent, thread->d_name);
        FILE *file = *thread->d_name == '.' ? NULL : fopen(path, "re");
        for (pid_t child; file && fscanf(file, "%d", &child) == 1;) {
            if ((count & (count - 1)) == 0) { /* a power of two: full */
                pid_t *more = realloc(*pids, 2 * count * sizeof **pids);
                if (!more) break;
                *pids = more;
            }
            (*pids)[count++] = child;
        }
        if (file) fclose(file);
    }
    if (threads) closedir(threads);
    return count;
}

static void look(void) {
    char path[64], text[128];
    double begun = now(CLOCK_MONOTONIC);
    snprintf(path, sizeof path, "/proc/self/task/%d/children", getpid());
    if (access(path, R_OK) != 0) hand_over(); /* a kernel that keeps no such lists */
    size_t count = 1;
    pid_t *pids = malloc(sizeof *pids);
    if (pids) pids[0] = getpid();
    long long resident = 0;
    for (size_t i = 0; pids && i < count; i++) {
        long long pages = 0;
        snprintf(path, sizeof path, "/proc/%d/statm", pids[i]);
        if (i > 0 && read_text(path, text, sizeof text)) sscanf(text, "%*s %lld", &pages);
        resident += pages * sysconf(_SC_PAGESIZE);
        count = add_children(&pids, count, pids[i]);
    }
    free(pids);
    if (resident > run.peak_bytes) run.peak_bytes = resident;
    double at = now(CLOCK_MONOTONIC), pause = (now(CLOCK_BOOTTIME) - run.started) / 2;
    if (pause < FIRST_LOOK_SECONDS) pause = FIRST_LOOK_SECONDS;
    if (pause > LONGEST_PAUSE_SECONDS) pause = LONGEST_PAUSE_SECONDS;
    if (pause < 20 * (at - begun)) pause = 20 * (at - begun);
    run.look_at = at + pause;
}

/* The script */

static void become_script(struct request *it, int out, int err) {
    sigset_t none;
    setsid();
    for (const int *number = IGNORED; *number; number++) signal(*number, SIG_DFL);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    umask(it->umask);
    if (it->is_other && (setgroups(it->group_count, it->groups) || setgid(it->gid) || setuid(it->uid))) return;
    if (dup2(out, 1) < 0 || dup2(err, 2) < 0 || chdir(it->workdir) != 0) return;
    int script = open(it->script, O_RDONLY | O_CLOEXEC);
    if (script >= 0) execve(it->argv[0], it->argv, it->environment);
}

/* Start it at its instant. What went wrong is found out and told by Python, which tries again. */
static void start(struct request *it) {
    int out[2] = {-1, -1}, err[2] = {-1, -1};
    volatile bool has_failed = false;
    double wait = it->not_before - now(CLOCK_MONOTONIC);
    if (wait > WAIT_SECONDS_MAX) wait = WAIT_SECONDS_MAX;
    if (wait > 0) {
        struct pollfd caller = {run.server, POLLIN, 0};
        struct timespec left = {(time_t)wait, (long)((wait - (double)(time_t)wait) * 1e9)};
        if (ppoll(&caller, 1, &left, NULL) > 0) hand_over(); /* its end is asked for already */
    }
    if (pipe2(out, O_CLOEXEC) != 0 || pipe2(err, O_CLOEXEC) != 0) hand_over();
    pid_t pid = vfork();
    if (pid == 0) {
        become_script(it, out[1], err[1]);
        has_failed = true;
        _exit(127);
    }
    run.started = now(CLOCK_BOOTTIME);
    run.started_ms = (long long)(now(CLOCK_REALTIME) * 1000);
    close(out[1]);
    close(err[1]);
    if (pid < 0 || has_failed) {
        close(out[0]);
        close(err[0]);
        if (pid > 0) waitpid(pid, NULL, 0);
        hand_over();
    }
    run.main = pid;
    run.pipes[0] = out[0];
    run.pipes[1] = err[0];
}

/* The run's directory */

static long long start_tick(pid_t pid) {
    char path[32], text[1024];
    snprintf(path, sizeof path, "/proc/%d/stat", pid);
    read_text(path, text, sizeof text);
    char *field = strrchr(text, ')'); /* the second; the name before it may hold anything */
    for (int number = 2; field && number < 22; number++) field = strchr(field + 1, ' ');
    return field ? atoll(field) : 0;
}

static bool write_draft(const char *draft, const char *text) {
    int file = open(draft, O_CREAT | O_WRONLY | O_TRUNC | O_CLOEXEC, 0600);
    bool is_whole = file >= 0 && write(file, text, strlen(text)) == (ssize_t)strlen(text);
    if (file >= 0) close(file);
    return is_whole;
}

/* As `take` in `rundir.py`: who makes the file first may start the script. */
static bool take(const char *meta) {
    char draft[32];
    snprintf(draft, sizeof draft, ".meta.%d", getpid());
    bool is_taken = write_draft(draft, meta) && link(draft, "meta") == 0;
    int cause = errno;
    unlink(draft);
    errno = cause;
    return is_taken;
}

static void note_main(void) {
    char draft[32], text[128];
    snprintf(draft, sizeof draft, ".main.%d", getpid());
    snprintf(text, sizeof text, "{\"pid\": %d, \"started\": %lld, \"started_ms\": %lld}", run.main,
             start_tick(run.main), run.started_ms);
    if (write_draft(draft, text)) rename(draft, "main"); /* only a help for the case that this is killed */
}

/* The daemon holds the latch while it writes the directory. */
static bool enter_directory(struct request *it) {
    struct flock latch = {.l_type = F_RDLCK, .l_whence = SEEK_SET, .l_start = it->latch, .l_len = 1};
    if (fcntl(common.code, F_SETLKW, &latch) != 0) return false;
    latch.l_type = F_UNLCK;
    fcntl(common.code, F_SETLK, &latch);
    return chdir(it->directory) == 0;
}

/* As `open_files` in `shim.py`: where `fallocate` is not supported, zeros take the room. */
static bool reserve_result(void) {
    static char zeros[RESULT_BYTES];
    if (posix_fallocate(run.result, 0, RESULT_BYTES) == 0) return true;
    for (ssize_t at = 0, part; at < RESULT_BYTES; at += part)
        if ((part = pwrite(run.result, zeros, (size_t)(RESULT_BYTES - at), at)) < 0) return false;
    return true;
}

static bool open_files(void) {
    struct sockaddr_un control = {.sun_family = AF_UNIX, .sun_path = "control"};
    run.order = open("order", O_RDONLY | O_CLOEXEC); /* a script may remove it before Python wants it */
    run.result = open("result", O_CREAT | O_WRONLY | O_CLOEXEC, 0600);
    if (run.result < 0 || !reserve_result()) return false;
    run.spool = open("spool", O_CREAT | O_WRONLY | O_APPEND | O_CLOEXEC, 0600);
    run.server = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    return run.order >= 0 && run.spool >= 0 && run.server >= 0 &&
           bind(run.server, (struct sockaddr *)&control, sizeof control) == 0 && listen(run.server, 128) == 0;
}

static double processor_seconds(void) {
    char path[4096], text[1024];
    snprintf(path, sizeof path, "%s/cpu.stat", run.request->cgroup);
    char *used = *run.request->cgroup && read_text(path, text, sizeof text) ? strstr(text, "usage_usec ") : NULL;
    double counted = used ? atof(used + strlen("usage_usec ")) / 1e6 - now(CLOCK_PROCESS_CPUTIME_ID) : 0;
    return counted > run.cpu_seconds ? counted : run.cpu_seconds;
}

/* The same text as `json.dumps` makes: the daemon compares. */
static void write_result(void) {
    char frame[HEADER_BYTES + 1024], exit_code[16] = "null", signal[16] = "null", cpu[32];
    char *text = frame + HEADER_BYTES;
    snprintf(WIFEXITED(run.status) ? exit_code : signal, sizeof exit_code, "%d",
             WIFEXITED(run.status) ? WEXITSTATUS(run.status) : WTERMSIG(run.status));
    size_t last = (size_t)snprintf(cpu, sizeof cpu, "%.3f", processor_seconds()) - 1;
    while (cpu[last] == '0' && cpu[last - 1] != '.') cpu[last--] = 0;
    long long rss = run.peak_bytes > run.max_rss_bytes ? run.peak_bytes : run.max_rss_bytes;
    int length = snprintf(text, sizeof frame - HEADER_BYTES,
                          "{\"outcome\": \"exited\", \"started_ms\": %lld, \"finished_ms\": %lld, \"exit_code\": %s, "
                          "\"signal\": %s, \"cpu_seconds\": %s, \"max_rss_bytes\": %lld, \"signalled_ms\": null, "
                          "\"survivors\": [], \"unseen\": \"\", \"detail\": \"\"}",
                          run.started_ms, run.started_ms + (long long)((run.ended - run.started) * 1000), exit_code,
                          signal, cpu, rss);
    if (pwrite(run.result, text, (size_t)length, 0) == length && ftruncate(run.result, length) == 0)
        append(END, frame, (size_t)length);
}

/* The life of a shim */

static void turn(void) {
    struct pollfd polled[4 + LISTENERS] = {
        {common.signals, POLLIN, 0}, {run.server, POLLIN, 0}, {run.pipes[0], POLLIN, 0}, {run.pipes[1], POLLIN, 0}};
    int listeners = run.listener_count;
    for (int i = 0; i < listeners; i++) polled[4 + i] = (struct pollfd){run.listeners[i].socket, POLLIN, 0};
    double limit_at = run.started + run.request->timeout_seconds;
    bool has_limit = run.request->timeout_seconds >= 0 && !run.has_ended;
    double wait = run.has_ended ? run.ended + DRAIN_SECONDS - now(CLOCK_BOOTTIME) : run.look_at - now(CLOCK_MONOTONIC);
    if (has_limit && limit_at - now(CLOCK_BOOTTIME) < wait) wait = limit_at - now(CLOCK_BOOTTIME);
    poll(polled, (nfds_t)(4 + listeners), wait > 0 ? (int)(wait * 1000) + 1 : 0);

    struct signalfd_siginfo ignored;
    while (read(common.signals, &ignored, sizeof ignored) > 0) continue;
    for (int i = 0; i < 2; i++)
        if (polled[2 + i].revents) read_pipe(i);
    for (int i = listeners - 1; i >= 0; i--) /* backwards: one that leaves is replaced by the last */
        if (polled[4 + i].revents) serve(&run.listeners[i]);
    if (polled[1].revents) welcome();
    reap();
    if (!run.has_ended && now(CLOCK_MONOTONIC) >= run.look_at) look();
    if (has_limit && !run.has_ended && now(CLOCK_BOOTTIME) >= limit_at) hand_over();
}

void become_shim(struct request *it) {
    char meta[256];
    run.request = it;
    run.room = it->head_bytes;
    run.pipes[0] = run.pipes[1] = run.order = run.spool = run.result = run.server = -1;
    setsid();
    umask(077);
    prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0);
    prctl(PR_SET_NAME, "croncord-shim", 0, 0, 0);
    snprintf(meta, sizeof meta, "{\"boot\": \"%s\", \"pid\": %d, \"started\": %lld}", common.boot_id, getpid(),
             start_tick(getpid()));
    if (!enter_directory(it) || !take(meta) || !open_files()) {
        char detail[256];
        if (errno == EEXIST) _exit(1); /* somebody else decided about it */
        snprintf(detail, sizeof detail, "cannot use the run directory: %s", strerror(errno));
        tell("failed", it->id, detail, "null");
        _exit(1);
    }
    run.capture_started = now(CLOCK_BOOTTIME);
    start(it);
    run.look_at = now(CLOCK_MONOTONIC) + FIRST_LOOK_SECONDS;
    note_main();
    tell("ready", it->id, "", meta);
    close(common.daemon);
    common.daemon = -1;
    bool has_pipes = true;
    while (!run.has_ended || (has_pipes && now(CLOCK_BOOTTIME) < run.ended + DRAIN_SECONDS)) {
        turn();
        has_pipes = run.pipes[0] >= 0 || run.pipes[1] >= 0;
    }
    if (run.has_children || has_pipes) hand_over(); /* Python names what is left */
    write_result();
    _exit(0);
}
