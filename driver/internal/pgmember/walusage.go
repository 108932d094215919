package pgmember

import (
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// PostgreSQL's statistics show a session's WAL only after its statement. But each process counts its WAL all the time,
// in the variable pgWalUsage, which PostgreSQL exports for extensions. The supervisor reads that variable.

// walCounterAddress returns where a server's process, and every other process of that server, counts its WAL's bytes.
func walCounterAddress(pid int64) (int64, error) {
	const bytesAt = 16 // in the struct WalUsage, after the numbers of records and of page images
	exe := fmt.Sprintf("/proc/%d/exe", pid)
	file, err := elf.Open(exe)
	if err != nil {
		return 0, err
	}
	defer func() { _ = file.Close() }() // it was only read
	symbols, err := file.DynamicSymbols()
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(symbols, func(s elf.Symbol) bool { return s.Name == "pgWalUsage" })
	if i < 0 {
		return 0, errors.New("PostgreSQL doesn't export pgWalUsage")
	}
	address := int64(symbols[i].Value) + bytesAt
	if file.Type == elf.ET_EXEC { // it isn't relocated
		return address, nil
	}
	path, err := os.Readlink(exe)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(read(fmt.Sprintf("/proc/%d/maps", pid))) {
		if strings.HasSuffix(strings.TrimSpace(line), path) {
			start, _, _ := strings.Cut(line, "-")
			base, err := strconv.ParseInt(start, 16, 64)
			return base + address, err
		}
	}
	return 0, fmt.Errorf("process %d hasn't mapped %s", pid, path)
}

// walBytes returns how much WAL a process has written.
func walBytes(pid, address int64) (int64, error) {
	memory, err := os.Open(fmt.Sprintf("/proc/%d/mem", pid))
	if err != nil {
		return 0, err
	}
	defer func() { _ = memory.Close() }() // it was only read
	var counter [8]byte
	_, err = memory.ReadAt(counter[:], address)
	return int64(binary.NativeEndian.Uint64(counter[:])), err
}
