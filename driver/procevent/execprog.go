package procevent

// openBPFExec stamps the next exec of a process at the raw tracepoint sched_process_exec.
func openBPFExec(pid int) (*probe, error) {
	process, err := identify(pid)
	if err != nil {
		return nil, err
	}
	return attachProbe("sched_process_exec", func(mapFd int) []byte { return execProgram(process, mapFd) })
}

// execProgram stores CLOCK_MONOTONIC in element 0 of the map at the first exec of
// a process. Later execs, such as those of an entrypoint script, leave it unchanged.
func execProgram(process identity, mapFd int) []byte {
	return assemble(process.loadCurrentPid(), []insn{
		{code: insnJneImm, imm: process.pid, off: 12}, // if r0 != pid goto out
		{code: insnCall, imm: helperKtime},
		{code: insnMov64Reg, dst: 6, src: 0},
		{code: insnStoreImm32, dst: 10, off: -4}, // the key 0, on the stack
		{code: insnLdImm64, dst: 1, src: pseudoMapFd, imm: int32(mapFd)},
		{},
		{code: insnMov64Reg, dst: 2, src: 10},
		{code: insnAdd64Imm, dst: 2, imm: -4},
		{code: insnCall, imm: helperLookup},
		{code: insnJeqImm, dst: 0, imm: 0, off: 3}, // if r0 == 0 goto out
		{code: insnLoad, dst: 1, src: 0},
		{code: insnJneImm, dst: 1, imm: 0, off: 1}, // if *r0 != 0 goto out
		{code: insnStoreReg, dst: 0, src: 6},
		{code: insnMov64Imm, dst: 0, imm: 0}, // out:
		{code: insnExit},
	})
}
