// Package procevent learns from the kernel when a process executed and when it
// exited, on CLOCK_MONOTONIC. A process that waits learns of an exit when it
// gets a core, which under load is milliseconds later; a bill must not contain
// them (rule U5).
//
// The truth is what tracepoints sched_process_exec and sched_process_exit show
// of the process, and for the exit of its last thread. Measured against them on
// a machine with 2 cores (Linux 6.18) under four busy loops, 200 runs for each
// of the first three and 20 for the others:
//
//	what                              median     worst
//	exec, process connector           0.7 µs     38 µs
//	exit, BPF on the raw tracepoint   1.2 µs     38 µs
//	exit, taskstats                    11 µs     71 µs
//	exit, process connector           0.6 ms    5.7 ms
//	exec, our own clock               7.1 ms     24 ms   (it does not know the moment)
//	exit, our own clock after wait4   0.7 ms    5.0 ms
//
// So exits come from the first of these that works: BPF (CAP_BPF and
// CAP_PERFMON, Linux 5.8), taskstats (CAP_NET_ADMIN, Linux 5.19), the connector
// (CAP_NET_ADMIN), our own clock. The connector's exit event is late since the
// kernel sends it after it has torn down memory and namespaces. Stamps by our own
// clock say so.
//
// Execs come from BPF, the connector or our own clock. The connector reads the clock a
// few calls after the tracepoint, and is late by milliseconds if the process loses its
// core in between. So with BPF, the connector only wakes the watcher. Inside a PID or
// network namespace, where the kernel offers no connector, the watcher polls BPF's stamp.
// BenchmarkStartStampsUnderLoad measures both.
//
// Nobody sleeps on an exit: who is woken by it takes the core from the process
// before the kernel is through with it. The stamp waits in a word (BPF) or in a
// socket's queue until the process has been waited for.
//
// The first process of a pid namespace kills the others at its end, once it gets a
// core. Where they keep it from one they go on after the stamp, and the end is
// theirs: see Watcher.Exit.
//
// The cost falls on every process of the host that exits: about 0.2 µs for each
// watcher by BPF, up to 1 µs by taskstats. Socket filters keep a watcher from
// being woken for other processes' events. The program for the exec is attached only
// until the exec.
//
// The programs are put together and loaded by hand since there is a shim per task: with
// github.com/cilium/ebpf 0.22 an idle one had 1.32 MiB of its own instead of 1.16,
// 5.4 instead of 4.1 with what it shares, and joule-shim 6.7 MB instead of 4.6.
package procevent
