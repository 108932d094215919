package gpukit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// smiWait bounds one call: without persistence mode each initialises the GPUs.
const smiWait = 20 * time.Second

// smi asks nvidia-smi. The zero value is a machine without it.
type smi struct{ path string }

var errNoSMI = errors.New("there is no nvidia-smi")

func (s smi) run(ctx context.Context, args ...string) (string, error) {
	if s.path == "" {
		return "", errNoSMI
	}
	ctx, cancel := context.WithTimeout(ctx, smiWait)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.path, args...)
	cmd.WaitDelay = time.Second
	var errOut bytes.Buffer
	cmd.Stderr = &errOut
	out, err := cmd.Output()
	if err != nil {
		// It says on stdout what is wrong.
		message, _, _ := strings.Cut(strings.TrimSpace(string(out)+errOut.String()), "\n")
		return "", fmt.Errorf("nvidia-smi: %w: %s", err, message)
	}
	return string(out), nil
}

// query returns fields from one of nvidia-smi's tables: "gpu", "compute-apps" or
// "accounted-apps". Unavailable values are "". gpu selects a device by UUID; "" selects
// all.
func (s smi) query(ctx context.Context, table, gpu string, fields ...string) ([][]string, error) {
	args := []string{"--query-" + table + "=" + strings.Join(fields, ","), "--format=csv,noheader,nounits"}
	if gpu != "" {
		args = append(args, "--id="+gpu)
	}
	out, err := s.run(ctx, args...)
	if err != nil {
		return nil, err
	}
	var rows [][]string
	for line := range strings.Lines(out) {
		row := strings.Split(strings.TrimSpace(line), ", ")
		if len(row) != len(fields) {
			continue // "No running processes found"
		}
		for i, v := range row {
			// "[N/A]", "[Not Supported]", "[Insufficient Permissions]", "N/A"
			if strings.HasPrefix(v, "[") || v == "N/A" {
				row[i] = ""
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}

var listedUUID = regexp.MustCompile(`\(UUID: ([^)]+)\)`)

// list returns the UUIDs of all GPUs and MIG devices, in its order.
func (s smi) list(ctx context.Context) ([]string, error) {
	out, err := s.run(ctx, "--list-gpus")
	if err != nil {
		return nil, err
	}
	var uuids []string
	for _, m := range listedUUID.FindAllStringSubmatch(out, -1) {
		uuids = append(uuids, m[1])
	}
	return uuids, nil
}

// smiSample is one reading of a GPU by nvidia-smi. Unavailable values are nil.
type smiSample struct {
	at        time.Time
	percent   *float64
	watts     *float64
	memoryMiB *float64
}

func (s smi) sample(ctx context.Context, gpu string) (smiSample, error) {
	began := time.Now()
	rows, err := s.query(ctx, "gpu", gpu, "utilization.gpu", "power.draw", "memory.used")
	if err != nil {
		return smiSample{}, err
	}
	if len(rows) != 1 {
		return smiSample{}, fmt.Errorf("nvidia-smi said %d lines of one GPU", len(rows))
	}
	r := rows[0]
	return smiSample{at: began.Add(time.Since(began) / 2), percent: number(r[0]), watts: number(r[1]), memoryMiB: number(r[2])}, nil
}

func number(s string) *float64 {
	v, err := strconv.ParseFloat(s, 64)
	if err != nil {
		return nil
	}
	return &v
}

// mean returns the time-weighted mean of a value, or nil if too few samples have it.
func mean(samples []smiSample, value func(smiSample) *float64) *float64 {
	var sum, seconds float64
	var last *smiSample
	for _, s := range samples {
		v := value(s)
		if v == nil {
			continue
		}
		if last != nil {
			dt := s.at.Sub(last.at).Seconds()
			sum += (*value(*last) + *v) / 2 * dt
			seconds += dt
		}
		last = &s
	}
	if seconds == 0 {
		return nil
	}
	sum /= seconds
	return &sum
}
