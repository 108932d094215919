package demo

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The files that let anybody verify the demo's bill.
const (
	receiptFile = "bill.receipt"
	policyFile  = "cluster.policy"
)

// receiptsShownMax is how many leases' verification is printed.
const receiptsShownMax = 4

// saveReceipts gets the cluster's keys and the receipts of the bill's leases, while the cluster runs.
func (d *Scenario) saveReceipts(ctx context.Context, bill *Bill) error {
	var leases []string
	for _, l := range bill.Leases {
		leases = append(leases, fmt.Sprint("L", l.LeaseID))
	}
	if err := d.saveOutput(ctx, policyFile, "--policy"); err != nil {
		return err
	}
	return d.saveOutput(ctx, receiptFile, leases...)
}

func (d *Scenario) saveOutput(ctx context.Context, name string, args ...string) error {
	var output strings.Builder
	if err := d.command(ctx, &output, "joule", append([]string{"receipt"}, args...)...); err != nil {
		return fmt.Errorf("%w\n%s", err, output.String())
	}
	return os.WriteFile(filepath.Join(d.Out, name), []byte(output.String()), 0o644)
}

// verifyOffline verifies the bill's receipts, after the cluster has stopped.
func (d *Scenario) verifyOffline(ctx context.Context) error {
	var output strings.Builder
	err := d.command(ctx, &output, "joule", "verify", filepath.Join(d.Out, receiptFile), "--policy", filepath.Join(d.Out, policyFile))
	lines := strings.SplitAfter(output.String(), "\n")
	if lastLines := 3; len(lines) > receiptsShownMax+lastLines {
		lines = slices.Replace(lines, receiptsShownMax, len(lines)-lastLines, "…\n")
	}
	Printf(d.Stdout, "%s", strings.Join(lines, ""))
	return err
}
