package procevent

import (
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// bpfExit learns a process's exit from a small eBPF program on the raw
// tracepoint sched_process_exit. Each thread of the process that exits writes
// the clock into a word that is shared with us: what stands there after the
// wait is the last thread's exit. A second word is for the other processes of its
// cgroup. Nothing is sent and nobody is woken.
type bpfExit struct {
	*probe
	cgroup uint64 // the cgroup's id; 0: not known, the second word stays 0
}

// The instructions and helpers of linux/bpf.h that the programs use.
const (
	insnCall        = 0x85
	insnExit        = 0x95
	insnMov64Imm    = 0xb7
	insnMov64Reg    = 0xbf
	insnAdd64Imm    = 0x07
	insnJeqReg      = 0x1d
	insnJneReg      = 0x5d
	insnJeqImm      = 0x15
	insnJneImm      = 0x55
	insnLdImm64     = 0x18
	insnLoad        = 0x79 // dst = *(u64 *)(src + off)
	insnLoad32      = 0x61 // dst = *(u32 *)(src + off)
	insnStoreImm32  = 0x62 // *(u32 *)(dst + off) = imm
	insnStoreReg32  = 0x63 // *(u32 *)(dst + off) = src
	insnStoreReg    = 0x7b // *(u64 *)(dst + off) = src
	pseudoMapFd     = 1
	helperLookup    = 1
	helperKtime     = 5
	helperCgroupID  = 80
	helperNsPidTgid = 120
)

type insn struct {
	code     uint8
	dst, src uint8
	off      int16
	imm      int32
}

func assemble(parts ...[]insn) []byte {
	prog := slices.Concat(parts...)
	b := make([]byte, 0, 8*len(prog))
	for _, i := range prog {
		regs := i.dst | i.src<<4
		if !hostLittle {
			regs = i.src | i.dst<<4
		}
		b = append(b, i.code, regs)
		b = native.AppendUint16(b, uint16(i.off))
		b = native.AppendUint32(b, uint32(i.imm))
	}
	return b
}

// exitProgram stores CLOCK_MONOTONIC in element 0 of the map when a thread of
// a process exits, and in element 1 when another one of the cgroup does.
func exitProgram(process identity, cgroup uint64, mapFd int) []byte {
	return assemble(process.loadCurrentPid(), []insn{
		{code: insnMov64Imm, dst: 1, imm: process.pid},
		{code: insnMov64Imm, dst: 7, imm: 0},
		{code: insnJeqReg, dst: 0, src: 1, off: 5}, // if r0 == r1 goto stamp
		{code: insnMov64Imm, dst: 7, imm: 1},
		{code: insnCall, imm: helperCgroupID},
		{code: insnLdImm64, dst: 1, imm: int32(uint32(cgroup))},
		{imm: int32(cgroup >> 32)},                  // second half of the 64-bit immediate
		{code: insnJneReg, dst: 0, src: 1, off: 10}, // if r0 != r1 goto out
		{code: insnCall, imm: helperKtime},          // stamp:
		{code: insnMov64Reg, dst: 6, src: 0},
		{code: insnStoreReg32, dst: 10, src: 7, off: -4}, // the key, on the stack
		{code: insnLdImm64, dst: 1, src: pseudoMapFd, imm: int32(mapFd)},
		{},
		{code: insnMov64Reg, dst: 2, src: 10},
		{code: insnAdd64Imm, dst: 2, imm: -4},
		{code: insnCall, imm: helperLookup},
		{code: insnJeqImm, dst: 0, imm: 0, off: 1}, // if r0 == 0 goto out
		{code: insnStoreReg, dst: 0, src: 6},
		{code: insnMov64Imm, dst: 0, imm: 0}, // out:
		{code: insnExit},
	})
}

// cgroupID is the id of a v2 cgroup, as the kernel tells it to BPF programs; 0:
// dir is none.
func cgroupID(dir string) uint64 {
	var fs unix.Statfs_t
	var st unix.Stat_t
	if unix.Statfs(dir, &fs) != nil || fs.Type != unix.CGROUP2_SUPER_MAGIC || unix.Stat(dir, &st) != nil {
		return 0
	}
	return st.Ino
}

// The attributes of bpf(2), as far as they are used.
type (
	bpfMapCreate struct {
		mapType, keySize, valueSize, maxEntries, flags uint32
	}
	bpfProgLoad struct {
		progType, insnCount uint32
		insns, license      uint64
		logLevel, logSize   uint32
		logBuf              uint64
		kernVersion, flags  uint32
	}
	bpfRawTracepoint struct {
		name   uint64
		progFd uint32
		_      uint32
	}
)

func bpf[T any](cmd int, attr *T) (int, error) {
	fd, _, e := unix.Syscall(unix.SYS_BPF, uintptr(cmd), uintptr(unsafe.Pointer(attr)), unsafe.Sizeof(*attr))
	if e != 0 {
		return -1, e
	}
	return int(fd), nil // the kernel makes these close on exec
}

func address(b []byte) uint64 { return uint64(uintptr(unsafe.Pointer(&b[0]))) }

// A probe is a program on a raw tracepoint, with a map of two words that we can read.
type probe struct {
	mapFd, progFd, linkFd int
	page                  []byte
}

// attachProbe loads a program and attaches it; it needs CAP_BPF and CAP_PERFMON.
func attachProbe(tracepoint string, program func(mapFd int) []byte) (_ *probe, err error) {
	x := &probe{mapFd: -1, progFd: -1, linkFd: -1}
	defer func() {
		if err != nil {
			x.close()
		}
	}()
	x.mapFd, err = bpf(unix.BPF_MAP_CREATE, &bpfMapCreate{
		mapType: unix.BPF_MAP_TYPE_ARRAY, keySize: 4, valueSize: 8, maxEntries: 2, flags: unix.BPF_F_MMAPABLE,
	})
	if err != nil {
		return nil, fmt.Errorf("create bpf map: %w", err)
	}
	insns, license := program(x.mapFd), []byte("Apache-2.0\x00")
	x.progFd, err = bpf(unix.BPF_PROG_LOAD, &bpfProgLoad{
		progType: unix.BPF_PROG_TYPE_RAW_TRACEPOINT, insnCount: uint32(len(insns) / 8),
		insns: address(insns), license: address(license),
	})
	runtime.KeepAlive(insns)
	runtime.KeepAlive(license)
	if err != nil {
		return nil, fmt.Errorf("load bpf program: %w", err)
	}
	x.page, err = unix.Mmap(x.mapFd, 0, unix.Getpagesize(), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map bpf map: %w", err)
	}
	name := []byte(tracepoint + "\x00")
	x.linkFd, err = bpf(unix.BPF_RAW_TRACEPOINT_OPEN, &bpfRawTracepoint{name: address(name), progFd: uint32(x.progFd)})
	runtime.KeepAlive(name)
	if err != nil {
		return nil, fmt.Errorf("attach bpf program: %w", err)
	}
	return x, nil
}

func openBPFExit(pid int, cgroup string) (*bpfExit, error) {
	process, err := identify(pid)
	if err != nil {
		return nil, err
	}
	id := cgroupID(cgroup)
	p, err := attachProbe("sched_process_exit", func(mapFd int) []byte { return exitProgram(process, id, mapFd) })
	if err != nil {
		return nil, err
	}
	return &bpfExit{probe: p, cgroup: id}, nil
}

// stamp returns the last thread's exit; the process has been waited for.
func (x *bpfExit) stamp() (int64, bool) {
	ns := int64(native.Uint64(x.page))
	return ns, ns != 0
}

// others returns the last exit of another process of the cgroup; 0: there was none.
func (x *bpfExit) others() int64 { return int64(native.Uint64(x.page[8:])) }

func (x *bpfExit) source() Source { return SourceBPF }

// ExitWord is the word that the kernel writes when a thread of a process exits,
// as another process than its watcher sees it.
type ExitWord struct{ page []byte }

// ExitWordFD is the descriptor by which OpenExitWord finds the word; -1: exits are
// not learned that way. It is the watcher's until Close.
func (w *Watcher) ExitWordFD() int {
	if x, ok := w.exit.(*bpfExit); ok {
		return x.mapFd
	}
	return -1
}

// OpenExitWord opens the word by the watching process, a pidfd, and its
// descriptor. Nobody writes it any more once that process is gone.
func OpenExitWord(watcher, fd int) (*ExitWord, error) {
	own, err := unix.PidfdGetfd(watcher, fd, 0)
	if err != nil {
		return nil, fmt.Errorf("get bpf map: %w", err)
	}
	defer unix.Close(own)
	page, err := unix.Mmap(own, 0, unix.Getpagesize(), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map bpf map: %w", err)
	}
	return &ExitWord{page}, nil
}

// Load returns the word: as long as it stays the same, no thread has exited.
func (x *ExitWord) Load() uint64 { return loadWord(x.page) }

// loadWord reads a map's first word, which a program may be writing.
func loadWord(page []byte) uint64 { return atomic.LoadUint64((*uint64)(unsafe.Pointer(&page[0]))) }

// Close lets go of the word.
func (x *ExitWord) Close() error { return unix.Munmap(x.page) }

func (x *probe) close() {
	for _, fd := range []int{x.linkFd, x.progFd, x.mapFd} {
		if fd >= 0 {
			_ = unix.Close(fd)
		}
	}
	if x.page != nil {
		_ = unix.Munmap(x.page)
	}
}
