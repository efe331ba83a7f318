// Usage: slow_sync FILE COMMAND...
//
// Run COMMAND, and delay each of its fsync and fdatasync calls by the microseconds that FILE holds
// at that time. This uses seccomp notifications (Linux 5.19), because Go programs bypass libc.
#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { CONCURRENT_SYNCS_MAX = 4 };
static int listener;

static void *delay_syncs(void *path) {
    for (;;) {
        struct seccomp_notif call = {0};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) continue;
        unsigned delay_us;
        FILE *file = fopen(path, "r");
        if (file && fscanf(file, "%u", &delay_us) == 1 && delay_us) usleep(delay_us);
        if (file) fclose(file);
        struct seccomp_notif_resp reply = {.id = call.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &reply);
    }
}

int main(int argc, char **argv) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    if (argc < 3) return fputs("usage: slow_sync FILE COMMAND...\n", stderr), 2;
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
    if (listener < 0) return perror("slow_sync: seccomp"), 1;
    if (fork()) {  // the command keeps this process's ID
        execvp(argv[2], argv + 2);
        return perror(argv[2]), 1;
    }
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    pthread_t thread;
    for (int i = 1; i < CONCURRENT_SYNCS_MAX; i++) pthread_create(&thread, NULL, delay_syncs, argv[1]);
    delay_syncs(argv[1]);
}
