/* The compiled shim: a small program that supervises one script in the common case.

It starts the script, writes its log and result and serves the control socket, with the same files and
messages as the Python shim (`shim/supervisor.py`). For anything beyond reading and waiting (a kill, a
timeout, a log over the limit, leftover processes, a spawn error), it execs the Python shim. The process
keeps its children and open files (see `shim/takeover.py`), so an orderly kill is implemented once. */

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

enum { LISTENERS = 8, RESULT_BYTES = 16 * 1024, HEADER_BYTES = 8, PAYLOAD_BYTES = 65535, PIPE_BYTES = 65536 };
enum { STDOUT = 1, STDERR = 2, END = 9 };
enum { STATUS_PIPE = 3 };

static const double WAIT_SECONDS_MAX = 2.5, DRAIN_SECONDS = 2.0;
static const double FIRST_SAMPLE_SECONDS = 0.25, SAMPLE_INTERVAL_MAX = 10.0;

#define NO_PYTHON "the node could not start Python, which stores long logs"
static const char GAP_FIELDS[] = ", \"log_gap\": \"" NO_PYTHON "\", "
                                 "\"unwritten_marker\": \"[output is missing here: " NO_PYTHON "]\\n\"";

struct listener {
    int socket;
    bool is_notified, is_owed; /* see `shim/control_socket.py` */
};

static struct {
    struct request *request;
    int launch_spec, spool, result, server, pipes[2];
    struct listener listeners[LISTENERS];
    int listener_count;
    pid_t main;
    int status, open_lines; /* the latter has the bits of the streams that are in the middle of a line */
    bool has_ended, has_children;
    volatile int home_errno; /* why the script runs in `/`; set by its process, which shares this memory until exec */
    double started, ended, capture_started, sample_at;
    long long started_ms, bytes_left, spool_size, missing, max_rss_bytes, peak_bytes;
    double cpu_seconds;
} run;

static double now(clockid_t clock) {
    struct timespec at;
    clock_gettime(clock, &at);
    return (double)at.tv_sec + (double)at.tv_nsec / 1e9;
}

/* Handover to the Python shim */

static int inherit(int descriptor) {
    if (descriptor >= 0) fcntl(descriptor, F_SETFD, 0);
    return descriptor;
}

static void hand_over(void) {
    char listeners[LISTENERS * 32] = "", state[2048], code[32];
    for (int i = 0, at = 0; i < run.listener_count; i++) {
        struct listener *it = &run.listeners[i];
        at += snprintf(listeners + at, sizeof listeners - (size_t)at, "%s[%d, %d, %d]", i ? ", " : "",
                       inherit(it->socket), it->is_notified, it->is_owed);
    }
    snprintf(state, sizeof state,
             "{\"daemon\": %d, \"wish\": \"%s\", \"is_inside\": %d, \"order\": %d, \"spool\": %d, "
             "\"result\": %d, \"server\": %d, \"stdout\": %d, \"stderr\": %d, \"listeners\": [%s], "
             "\"main\": %d, \"status\": %d, \"has_ended\": %d, \"started\": %.6f, \"ended\": %.6f, \"started_ms\": %lld, "
             "\"capture_started\": %.6f, \"room\": %lld, \"spool_size\": %lld, \"missing\": %lld, \"open_lines\": %d, "
             "\"cpu_seconds\": %.6f, \"max_rss_bytes\": %lld, \"peak_bytes\": %lld, \"home_errno\": %d}",
             inherit(common.daemon), run.request->id, *run.request->cgroup != 0, inherit(run.launch_spec),
             inherit(run.spool), inherit(run.result), inherit(run.server), inherit(run.pipes[0]),
             inherit(run.pipes[1]), listeners,
             run.main, run.status, run.has_ended, run.started, run.ended, run.started_ms, run.capture_started,
             run.bytes_left, run.spool_size, run.missing, run.open_lines, run.cpu_seconds, run.max_rss_bytes,
             run.peak_bytes, run.home_errno);
    snprintf(code, sizeof code, "/proc/self/fd/%d", inherit(common.code));
    char *argv[] = {(char *)common.python, "-I", "-S", "-X", "utf8", code, state, NULL};
    char *environment[] = {NULL};
    execve(common.python, argv, environment);
    if (run.main == 0) {
        send_event("failed", run.request->id, "cannot start the run's supervisor process", "null");
        _exit(1);
    }
    sleep(1); /* Python was removed: keep supervising; the daemon kills the script if it gets no response */
}

/* Log capture */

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
        if (part < 0) { /* most likely a full disk */
            (void)!ftruncate(run.spool, run.spool_size);
            if (stream != END) run.missing += (long long)length;
            return;
        }
        written += (size_t)part;
    }
    run.spool_size += (long long)(HEADER_BYTES + length);
}

static void notify_listeners(void) {
    for (int i = 0; i < run.listener_count; i++) {
        struct listener *it = &run.listeners[i];
        if (it->is_notified)
            it->is_owed = true;
        else
            it->is_notified = send(it->socket, "d", 1, MSG_NOSIGNAL | MSG_DONTWAIT) != 0;
    }
}

/* Empty the pipe. If a read took only a part of a write, the other stream would get between its parts. */
static void read_pipe(int index) {
    static char frame[HEADER_BYTES + PIPE_BYTES];
    int available = PIPE_BYTES, stream = index == 0 ? STDOUT : STDERR;
    if (run.bytes_left < PIPE_BYTES) ioctl(run.pipes[index], FIONREAD, &available);
    bool is_head_full = available > run.bytes_left;
    if (is_head_full && !run.missing) hand_over();
    bool is_discarding = is_head_full || run.missing; /* a handover has failed, and the script must not block */
    ssize_t length = read(run.pipes[index], frame + HEADER_BYTES, is_discarding ? PIPE_BYTES : (size_t)available);
    if (length > 0 && is_discarding) {
        run.missing += length;
    } else if (length > 0) {
        run.open_lines = frame[HEADER_BYTES + length - 1] == '\n' ? run.open_lines & ~stream : run.open_lines | stream;
        size_t first = length > PAYLOAD_BYTES ? PAYLOAD_BYTES : (size_t)length, rest = (size_t)length - first;
        append(stream, frame, first);
        if (run.missing)
            run.missing += (long long)rest;
        else if (rest)
            append(stream, frame + first, rest);
        run.bytes_left -= length;
        if (run.missing) hand_over();
        notify_listeners();
    } else if (length == 0) {
        close(run.pipes[index]);
        run.pipes[index] = -1;
    }
}

/* The control socket */

static void serve(struct listener *it) {
    char input[256];
    ssize_t length = recv(it->socket, input, sizeof input, MSG_PEEK | MSG_DONTWAIT);
    if (length < 0 && errno == EAGAIN) return;
    if (length <= 0) {
        close(it->socket);
        *it = run.listeners[--run.listener_count];
        return;
    }
    for (ssize_t at = 0; at < length; at += 2)
        if (at + 2 > length || memcmp(input + at, "r\n", 2) != 0) {
            hand_over(); /* the message was only peeked at, so Python can read it */
            return;
        }
    recv(it->socket, input, (size_t)length, MSG_DONTWAIT);
    if (it->is_owed)
        send(it->socket, "d", 1, MSG_NOSIGNAL | MSG_DONTWAIT);
    else
        it->is_notified = false;
    it->is_owed = false;
}

static void accept_listener(void) {
    if (run.listener_count == LISTENERS) {
        hand_over();
        return;
    }
    int socket = accept4(run.server, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    /* The client may have missed data written before this accept, so a notification is pending for it. */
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

/* Append the children of `parent` to `pids` and return the new count. */
static size_t add_children(pid_t **pids, size_t count, pid_t parent) {
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/task", parent);
    DIR *threads = opendir(path);
    for (struct dirent *thread; threads && (thread = readdir(threads));) {
        snprintf(path, sizeof path, "/proc/%d/task/%.20s/children", parent, thread->d_name);
        FILE *file = *thread->d_name == '.' ? NULL : fopen(path, "re");
        for (pid_t child; file && fscanf(file, "%d", &child) == 1;) {
            if ((count & (count - 1)) == 0) { /* the array is full at each power of two */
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

/* List this process and its descendants, parents first. The caller frees the list. */
static size_t list_tree(pid_t **pids) {
    size_t count = 0;
    *pids = malloc(sizeof **pids);
    if (*pids) (*pids)[count++] = getpid();
    for (size_t i = 0; i < count; i++) count = add_children(pids, count, (*pids)[i]);
    return count;
}

static bool had_oom_kill(void) {
    char path[4096], text[256];
    snprintf(path, sizeof path, "%s/memory.events", run.request->cgroup);
    char *kills = *run.request->cgroup && read_text(path, text, sizeof text) ? strstr(text, "oom_kill ") : NULL;
    return kills && atoi(kills + strlen("oom_kill ")) > 0;
}

/* The Python shim would kill the run too, but takes minutes to start while the run holds all memory. */
static void end_after_oom_kill(void) {
    if (!had_oom_kill()) return;
    pid_t *pids;
    size_t count = list_tree(&pids);
    for (size_t i = 1; i < count; i++) kill(pids[i], SIGKILL);
    free(pids);
    hand_over();
}

static bool had_sigterm(void) {
    sigset_t pending;
    return sigpending(&pending) == 0 && sigismember(&pending, SIGTERM);
}

static void sample_memory(void) {
    char path[64], text[128];
    double scan_started = now(CLOCK_MONOTONIC);
    snprintf(path, sizeof path, "/proc/self/task/%d/children", getpid());
    if (access(path, R_OK) != 0) hand_over(); /* this kernel does not list children in /proc */
    end_after_oom_kill();
    if (had_sigterm()) hand_over();
    pid_t *pids;
    size_t count = list_tree(&pids);
    long long resident = 0;
    for (size_t i = 1; i < count; i++) {
        long long pages = 0;
        snprintf(path, sizeof path, "/proc/%d/statm", pids[i]);
        if (read_text(path, text, sizeof text)) sscanf(text, "%*s %lld", &pages);
        resident += pages * sysconf(_SC_PAGESIZE);
    }
    free(pids);
    if (resident > run.peak_bytes) run.peak_bytes = resident;
    double at = now(CLOCK_MONOTONIC), interval = (now(CLOCK_BOOTTIME) - run.started) / 2;
    if (interval < FIRST_SAMPLE_SECONDS) interval = FIRST_SAMPLE_SECONDS;
    if (interval < 20 * (at - scan_started)) interval = 20 * (at - scan_started);
    if (interval > SAMPLE_INTERVAL_MAX) interval = SAMPLE_INTERVAL_MAX; /* a lack of memory makes scans slow */
    run.sample_at = at + interval;
}

/* The script */

static bool write_file(const char *name, const char *text) {
    int file = open(name, O_CREAT | O_WRONLY | O_TRUNC | O_CLOEXEC, 0600);
    bool is_complete = file >= 0 && write(file, text, strlen(text)) == (ssize_t)strlen(text);
    if (file >= 0) close(file);
    return is_complete;
}

/* Switch to the script's user and directory, and check that it can read the script. */
static bool enter_as_user(struct request *it) {
    if (it->switches_user && (setgroups(it->group_count, it->groups) || setgid(it->gid) || setuid(it->uid)))
        return false;
    if (chdir(it->workdir) != 0) {
        run.home_errno = errno;
        if (!it->may_fall_back || chdir("/") != 0) return false;
    }
    return open(it->script, O_RDONLY | O_CLOEXEC) >= 0;
}

void exec_as_user(struct request *it) {
    if (fcntl(STATUS_PIPE, F_SETFD, FD_CLOEXEC) == 0 && enter_as_user(it) && dprintf(STATUS_PIPE, "%d", run.home_errno) > 0)
        execve(it->argv[0], it->argv, it->environment);
    dprintf(STATUS_PIPE, "!");
    _exit(127);
}

static void exec_script(struct request *it, int out, int err) {
    sigset_t none;
    setsid();
    for (const int *number = IGNORED; *number; number++) signal(*number, SIG_DFL);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    umask(it->umask);
    write_file(OOM_SCORE_FILE, common.script_oom_score); /* some sandboxes forbid it */
    /* Only a pipe's owner can open it as /dev/stdout. The script starts even if this fails. */
    if (it->switches_user) (void)!(fchown(out, it->uid, -1) || fchown(err, it->uid, -1));
    if (dup2(out, 1) >= 0 && dup2(err, 2) >= 0 && enter_as_user(it)) execve(it->argv[0], it->argv, it->environment);
}

/* Start the script at its scheduled time. On failure, the Python shim retries and reports the error. */
static void start(struct request *it) {
    int out[2] = {-1, -1}, err[2] = {-1, -1};
    volatile bool has_failed = false;
    double wait = it->not_before - now(CLOCK_MONOTONIC);
    if (wait > WAIT_SECONDS_MAX) wait = WAIT_SECONDS_MAX;
    if (wait > 0) {
        struct pollfd caller = {run.server, POLLIN, 0};
        struct timespec left = {(time_t)wait, (long)((wait - (double)(time_t)wait) * 1e9)};
        if (ppoll(&caller, 1, &left, NULL) > 0) hand_over(); /* a kill was requested before the start */
    }
    if (pipe2(out, O_CLOEXEC) != 0 || pipe2(err, O_CLOEXEC) != 0) hand_over();
    pid_t pid = vfork();
    if (pid == 0) {
        exec_script(it, out[1], err[1]);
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
    char *field = strrchr(text, ')'); /* the end of field 2, the name, which may contain any character */
    for (int number = 2; field && number < 22; number++) field = strchr(field + 1, ' ');
    return field ? atoll(field) : 0;
}

/* Like `take` in `shim/rundir.py`: only the process that creates the file may start the script. */
static bool claim_directory(const char *meta) {
    char temp_name[32];
    snprintf(temp_name, sizeof temp_name, ".meta.%d", getpid());
    bool is_claimed = write_file(temp_name, meta) && link(temp_name, "meta") == 0;
    int saved_errno = errno;
    unlink(temp_name);
    errno = saved_errno;
    return is_claimed;
}

static void record_main(void) {
    char temp_name[32], text[128];
    snprintf(temp_name, sizeof temp_name, ".main.%d", getpid());
    snprintf(text, sizeof text, "{\"pid\": %d, \"started\": %lld, \"started_ms\": %lld}", run.main,
             start_tick(run.main), run.started_ms);
    if (write_file(temp_name, text)) rename(temp_name, "main"); /* best effort: needed only if the shim is killed */
}

/* The daemon holds the latch while it writes the directory. */
static bool enter_directory(struct request *it) {
    struct flock latch = {.l_type = F_RDLCK, .l_whence = SEEK_SET, .l_start = it->latch, .l_len = 1};
    if (fcntl(common.code, F_SETLKW, &latch) != 0) return false;
    latch.l_type = F_UNLCK;
    fcntl(common.code, F_SETLK, &latch);
    return chdir(it->directory) == 0;
}

/* Like `open_files` in `shim/supervisor.py`: without `fallocate`, reserve the space by writing zeros. */
static bool reserve_result(void) {
    static char zeros[RESULT_BYTES];
    if (posix_fallocate(run.result, 0, RESULT_BYTES) == 0) return true;
    for (ssize_t at = 0, part; at < RESULT_BYTES; at += part)
        if ((part = pwrite(run.result, zeros, (size_t)(RESULT_BYTES - at), at)) < 0) return false;
    return true;
}

static bool open_files(void) {
    struct sockaddr_un control = {.sun_family = AF_UNIX, .sun_path = "control"};
    run.launch_spec = open("order", O_RDONLY | O_CLOEXEC); /* the script may delete it before a handover */
    run.result = open("result", O_CREAT | O_WRONLY | O_CLOEXEC, 0600);
    if (run.result < 0 || !reserve_result()) return false;
    run.spool = open("spool", O_CREAT | O_WRONLY | O_APPEND | O_CLOEXEC, 0600);
    run.server = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    return run.launch_spec >= 0 && run.spool >= 0 && run.server >= 0 &&
           bind(run.server, (struct sockaddr *)&control, sizeof control) == 0 && listen(run.server, 128) == 0;
}

static double total_cpu_seconds(void) {
    char path[4096], text[1024];
    snprintf(path, sizeof path, "%s/cpu.stat", run.request->cgroup);
    char *used = *run.request->cgroup && read_text(path, text, sizeof text) ? strstr(text, "usage_usec ") : NULL;
    double counted = used ? atof(used + strlen("usage_usec ")) / 1e6 - now(CLOCK_PROCESS_CPUTIME_ID) : 0;
    return counted > run.cpu_seconds ? counted : run.cpu_seconds;
}

/* The text must match that of `json.dumps` exactly, because the daemon compares them. */
static void write_result(void) {
    char frame[HEADER_BYTES + 1024], exit_code[16] = "null", signal[16] = "null", cpu[32], home[32] = "";
    if (run.home_errno) snprintf(home, sizeof home, ", \"home_errno\": %d", run.home_errno);
    char *text = frame + HEADER_BYTES;
    snprintf(WIFEXITED(run.status) ? exit_code : signal, sizeof exit_code, "%d",
             WIFEXITED(run.status) ? WEXITSTATUS(run.status) : WTERMSIG(run.status));
    size_t last = (size_t)snprintf(cpu, sizeof cpu, "%.3f", total_cpu_seconds()) - 1;
    while (cpu[last] == '0' && cpu[last - 1] != '.') cpu[last--] = 0;
    long long rss = run.peak_bytes > run.max_rss_bytes ? run.peak_bytes : run.max_rss_bytes;
    int length = snprintf(text, sizeof frame - HEADER_BYTES,
                          "{\"outcome\": \"exited\", \"started_ms\": %lld, \"finished_ms\": %lld, \"exit_code\": %s, "
                          "\"signal\": %s, \"cpu_seconds\": %s, \"max_rss_bytes\": %lld, \"signalled_ms\": null, "
                          "\"survivors\": [], \"unseen\": \"\", \"detail\": \"\"%s%s}",
                          run.started_ms, run.started_ms + (long long)((run.ended - run.started) * 1000), exit_code,
                          signal, cpu, rss, home, run.missing ? GAP_FIELDS : "");
    if (pwrite(run.result, text, (size_t)length, 0) == length && ftruncate(run.result, length) == 0 && !run.missing)
        append(END, frame, (size_t)length); /* after a gap, the daemon marks it and ends the log */
}

/* Main loop */

static void poll_once(void) {
    struct pollfd polled[4 + LISTENERS] = {
        {common.signals, POLLIN, 0}, {run.server, POLLIN, 0}, {run.pipes[0], POLLIN, 0}, {run.pipes[1], POLLIN, 0}};
    int listeners = run.listener_count;
    for (int i = 0; i < listeners; i++) polled[4 + i] = (struct pollfd){run.listeners[i].socket, POLLIN, 0};
    double deadline = run.started + run.request->timeout_seconds;
    bool has_timeout = run.request->timeout_seconds >= 0 && !run.has_ended;
    double wait =
        run.has_ended ? run.ended + DRAIN_SECONDS - now(CLOCK_BOOTTIME) : run.sample_at - now(CLOCK_MONOTONIC);
    if (has_timeout && deadline - now(CLOCK_BOOTTIME) < wait) wait = deadline - now(CLOCK_BOOTTIME);
    poll(polled, (nfds_t)(4 + listeners), wait > 0 ? (int)(wait * 1000) + 1 : 0);

    struct signalfd_siginfo ignored;
    while (read(common.signals, &ignored, sizeof ignored) > 0) continue;
    for (int i = 0; i < 2; i++)
        if (polled[2 + i].revents) read_pipe(i);
    for (int i = listeners - 1; i >= 0; i--) /* backwards: the last listener replaces one that disconnects */
        if (polled[4 + i].revents) serve(&run.listeners[i]);
    if (polled[1].revents) accept_listener();
    reap();
    if (!run.has_ended && now(CLOCK_MONOTONIC) >= run.sample_at) sample_memory();
    if (has_timeout && !run.has_ended && now(CLOCK_BOOTTIME) >= deadline) hand_over();
}

void become_shim(struct request *it) {
    char meta[256];
    run.request = it;
    run.bytes_left = it->head_bytes;
    run.pipes[0] = run.pipes[1] = run.launch_spec = run.spool = run.result = run.server = -1;
    setsid();
    umask(077);
    prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0);
    prctl(PR_SET_NAME, "croncord-shim", 0, 0, 0);
    snprintf(meta, sizeof meta, "{\"boot\": \"%s\", \"pid\": %d, \"started\": %lld}", common.boot_id, getpid(),
             start_tick(getpid()));
    if (!enter_directory(it) || !claim_directory(meta) || !open_files()) {
        char detail[256];
        if (errno == EEXIST) _exit(1); /* another process has claimed the directory */
        snprintf(detail, sizeof detail, "cannot use the run directory: %s", strerror(errno));
        send_event("failed", it->id, detail, "null");
        _exit(1);
    }
    run.capture_started = now(CLOCK_BOOTTIME);
    start(it);
    run.sample_at = now(CLOCK_MONOTONIC) + FIRST_SAMPLE_SECONDS;
    record_main();
    send_event("ready", it->id, "", meta);
    close(common.daemon);
    common.daemon = -1;
    bool has_pipes = true;
    while (!run.has_ended || (has_pipes && now(CLOCK_BOOTTIME) < run.ended + DRAIN_SECONDS)) {
        poll_once();
        has_pipes = run.pipes[0] >= 0 || run.pipes[1] >= 0;
    }
    end_after_oom_kill();
    if (run.has_children || has_pipes || had_sigterm()) hand_over(); /* which reports these */
    write_result();
    _exit(0);
}
