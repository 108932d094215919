package procevent

// openBPFExec stamps the next exec of process pid at the raw tracepoint sched_process_exec.
func openBPFExec(pid int) (*probe, error) {
	return attachProbe("sched_process_exec", func(mapFd int) []byte { return execProgram(uint32(pid), mapFd) })
}

// execProgram stores CLOCK_MONOTONIC in element 0 of the map at the first exec of
// process pid. Later execs, such as those of an entrypoint script, leave it unchanged.
func execProgram(pid uint32, mapFd int) []byte {
	return assemble([]insn{
		{code: insnCall, imm: helperPidTgid},
		{code: insnRsh64Imm, imm: 32},                // r0 >>= 32: the thread group
		{code: insnJneImm, imm: int32(pid), off: 12}, // if r0 != pid goto out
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
