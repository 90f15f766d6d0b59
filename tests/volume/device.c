// The device behind volume.py: serves an image as a FUSE file, and delays each reply as a cloud volume would.
//
// Usage: device FUSE_FD IMAGE_FD CONTROL_FD. volume.py describes the lines that CONTROL_FD takes.
//
// A request is executed when it arrives, and only its reply waits. So one thread serves any number concurrently.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <math.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { BLOCK_BYTES = 4096, OPERATION_BYTES = 256 * 1024, REQUEST_BYTES = 1024 * 1024 };
// An idle volume saves up this much of its limits.
static const double BURST_SECONDS = 0.1;

struct reply {
    TAILQ_ENTRY(reply) link;
    double arrived, due;
    uint64_t unique;
    uint32_t opcode;
    size_t size;
    char body[];
};

// What a write in the volatile cache has replaced.
struct undo {
    TAILQ_ENTRY(undo) link;
    double completed;
    off_t offset;
    size_t size;
    char bytes[];
};

// Replies are ordered by due time, and the cache by arrival.
static TAILQ_HEAD(replies, reply) replies = TAILQ_HEAD_INITIALIZER(replies);
static TAILQ_HEAD(undos, undo) cache = TAILQ_HEAD_INITIALIZER(cache);
static enum { RUNNING, STALLED, OFF } state;
static double mb_s, iops, flush_us, latency_us, has_limits, has_cache;
static int fuse, image;

static double seconds(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + 1e-9 * time.tv_nsec;
}

static void *allocate(size_t size) {
    void *memory = malloc(size);
    if (!memory) err(1, "out of memory");
    return memory;
}

static void load(void *bytes, size_t size, off_t offset) {
    if (pread(image, bytes, size, offset) != (ssize_t)size) err(1, "cannot read the image");
}

static void store(const void *bytes, size_t size, off_t offset) {
    if (pwrite(image, bytes, size, offset) != (ssize_t)size) err(1, "cannot write the image");
}

static void respond(uint64_t unique, int error, void *body, size_t size) {
    struct fuse_out_header header = {.len = sizeof header + size, .error = -error, .unique = unique};
    struct iovec parts[] = {{&header, sizeof header}, {body, size}};
    if (writev(fuse, parts, 2) < 0 && errno != ENOENT) err(1, "cannot reply to the kernel");
}

// Queues a reply, and returns its body for the caller to fill.
static void *respond_at(double due, const struct fuse_in_header *request, size_t size) {
    struct reply *reply = allocate(sizeof *reply + size), *before = TAILQ_LAST(&replies, replies);
    *reply = (struct reply){
        .arrived = seconds(), .due = due, .unique = request->unique, .opcode = request->opcode, .size = size};
    while (before && before->due > due) before = TAILQ_PREV(before, replies, link);
    if (before) TAILQ_INSERT_AFTER(&replies, before, reply, link);
    else TAILQ_INSERT_HEAD(&replies, reply, link);
    return reply->body;
}

// A transfer that starts at `next_offset` continues the last operation, which has `spare_bytes` left.
static off_t next_offset, spare_bytes;

// Charges a transfer to both limits, and returns when it completes.
static double charge(off_t offset, off_t size) {
    static double bandwidth_free, operations_free;
    double now = seconds();
    if (!has_limits) return now;
    bandwidth_free = fmax(bandwidth_free, now - BURST_SECONDS) + size / (mb_s * 1e6);
    operations_free = fmax(operations_free, now - BURST_SECONDS);
    if (offset != next_offset) spare_bytes = 0;
    for (spare_bytes -= size; spare_bytes < 0; spare_bytes += OPERATION_BYTES) operations_free += 1 / iops;
    next_offset = offset + size;
    return fmax(now, fmax(bandwidth_free, operations_free)) + latency_us / 1e6;
}

static void serve_write(const struct fuse_in_header *request, const struct fuse_write_in *in) {
    double due = charge(in->offset, in->size);
    if (has_cache) {
        struct undo *undo = allocate(sizeof *undo + in->size);
        *undo = (struct undo){.completed = due, .offset = in->offset, .size = in->size};
        load(undo->bytes, in->size, in->offset);
        TAILQ_INSERT_TAIL(&cache, undo, link);
    }
    store(in + 1, in->size, in->offset);
    struct fuse_write_out out = {.size = in->size};
    memcpy(respond_at(due, request, sizeof out), &out, sizeof out);
}

static void serve(const struct fuse_in_header *request) {
    const void *arguments = request + 1;
#define RESPOND(type, ...) respond(request->unique, 0, &(struct type){__VA_ARGS__}, sizeof(struct type))
    switch (request->opcode) {
    case FUSE_INIT:
        return RESPOND(fuse_init_out, .major = 7, .minor = 31, .max_background = 1024, .congestion_threshold = 1024,
                       .flags = FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES, .max_write = REQUEST_BYTES,
                       .max_pages = REQUEST_BYTES / BLOCK_BYTES);
    case FUSE_GETATTR:
        return RESPOND(fuse_attr_out, .attr_valid = 86400,
                       .attr = {.ino = 1, .nlink = 1, .mode = S_IFREG | 0600, .size = lseek(image, 0, SEEK_END)});
    case FUSE_STATFS:
        return RESPOND(fuse_statfs_out, .st.bsize = BLOCK_BYTES);
    case FUSE_OPEN:
        return RESPOND(fuse_open_out, .open_flags = FOPEN_DIRECT_IO);
    case FUSE_READ: {
        const struct fuse_read_in *in = arguments;
        return load(respond_at(charge(in->offset, in->size), request, in->size), in->size, in->offset);
    }
    case FUSE_WRITE:
        return state == OFF ? respond(request->unique, EIO, NULL, 0) : serve_write(request, arguments);
    case FUSE_FSYNC:
        spare_bytes = 0;
        respond_at(seconds() + (has_limits ? flush_us / 1e6 : 0), request, 0);
        return;
    case FUSE_FALLOCATE: {
        // A discard frees the image's memory. It could not be undone.
        const struct fuse_fallocate_in *in = arguments;
        if (has_cache || state == OFF) return respond(request->unique, EOPNOTSUPP, NULL, 0);
        if (fallocate(image, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, in->offset, in->length)) err(1, "discard");
        respond_at(charge(in->offset, BLOCK_BYTES), request, 0);
        return;
    }
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        return;
    default:
        return respond(request->unique, ENOSYS, NULL, 0);
    }
}

// A flush covers only the writes that had completed when it arrived.
static void make_durable(double until) {
    for (struct undo *undo = TAILQ_FIRST(&cache), *next; undo; undo = next) {
        next = TAILQ_NEXT(undo, link);
        if (undo->completed > until) continue;
        TAILQ_REMOVE(&cache, undo, link);
        free(undo);
    }
}

// Sends the replies that are due, and returns the seconds until the next one.
static double complete(void) {
    for (struct reply *reply; state != STALLED && (reply = TAILQ_FIRST(&replies)); free(reply)) {
        double wait = reply->due - seconds();
        if (state == RUNNING && wait > 0) return wait;
        if (reply->opcode == FUSE_FSYNC) make_durable(reply->arrived);
        if (state == OFF) respond(reply->unique, EIO, NULL, 0);
        else respond(reply->unique, 0, reply->body, reply->size);
        TAILQ_REMOVE(&replies, reply, link);
    }
    return 3600;
}

// Each block in the cache is lost with this probability.
static void cut_power(double probability) {
    for (struct undo *undo; (undo = TAILQ_LAST(&cache, undos)); free(undo)) {
        for (size_t at = 0, size; at < undo->size; at += size) {
            size = fmin(undo->size - at, BLOCK_BYTES - (undo->offset + at) % BLOCK_BYTES);
            if (drand48() < probability) store(undo->bytes + at, size, undo->offset + at);
        }
        TAILQ_REMOVE(&cache, undo, link);
    }
    state = OFF;
    complete();
}

static void control(const char *line) {
    char name[16] = "";
    double value = NAN;
    sscanf(line, "%15s %lf", name, &value);
    if (!strcmp(name, "mb-s") && value > 0) mb_s = value;
    else if (!strcmp(name, "iops") && value > 0) iops = value;
    else if (!strcmp(name, "flush-us") && value >= 0) flush_us = value;
    else if (!strcmp(name, "latency-us") && value >= 0) latency_us = value;
    else if (!strcmp(name, "limits") && value >= 0) has_limits = value;
    else if (!strcmp(name, "cache")) has_cache = 1;
    else if (!strcmp(name, "stall")) state = STALLED;
    else if (!strcmp(name, "resume")) state = RUNNING;
    else if (!strcmp(name, "cut") && value >= 0) cut_power(value);
    else errx(1, "the volume stops, because this command is invalid: %s", line);
}

int main(int count, char **arguments) {
    if (count != 4) errx(2, "usage: device FUSE_FD IMAGE_FD CONTROL_FD");
    fuse = atoi(arguments[1]);
    image = atoi(arguments[2]);
    FILE *commands = fdopen(atoi(arguments[3]), "r");
    if (!commands) err(1, "cannot read commands");
    // Otherwise, an allocation here could wait for writeback to this device. Not every container allows it.
    prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
    struct pollfd inputs[] = {{.fd = fileno(commands), .events = POLLIN}, {.fd = fuse, .events = POLLIN}};
    void *request = allocate(REQUEST_BYTES + BLOCK_BYTES);
    for (char line[100];;) {
        double wait = complete();
        ppoll(inputs, 2, &(struct timespec){wait, fmod(wait, 1) * 1e9}, NULL);
        // A command applies to every request that is made after it was written.
        while (inputs[0].revents && fgets(line, sizeof line, commands)) control(line);
        clearerr(commands);
        if (!inputs[1].revents) continue;
        if (read(fuse, request, REQUEST_BYTES + BLOCK_BYTES) > 0) serve(request);
        else if (errno == ENODEV) return 0;
        else if (errno != EAGAIN && errno != ENOENT) err(1, "cannot read a request");
    }
}
