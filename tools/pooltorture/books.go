package pooltorture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/demo"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/tools/pooltorture/check"
)

// pageMax is the largest page that the joule command returns.
const pageMax = "10000"

// exportLedger stops the tasks and saves what the joule command reports about their leases.
func (r *run) exportLedger(ctx context.Context) error {
	for _, p := range pools {
		if _, _, err := r.cluster.NomadAPI.Jobs().Deregister(p.Name, false, (&api.WriteOptions{Namespace: customer}).WithContext(ctx)); err != nil {
			return fmt.Errorf("stop job %s: %w", p.Name, err)
		}
	}
	for end := time.Now().Add(closeMax); time.Now().Before(end); demo.Sleep(ctx, 200*time.Millisecond) {
		resp, err := r.cluster.API.ListLeases(ctx, &joulev1.ListLeasesRequest{Customer: customer, OpenOnly: true})
		if err == nil && len(resp.Leases) == 0 {
			break
		}
	}
	dir := filepath.Join(r.Out, RecordDir, check.BooksDir)
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	b, err := r.joule(ctx, filepath.Join(dir, check.LeasesFile), "lease", "list", "--customer", customer, "--limit", pageMax)
	if err != nil {
		return err
	}
	if _, err := r.joule(ctx, filepath.Join(dir, check.OffencesFile), "fine", "offences", "--limit", pageMax); err != nil {
		return err
	}
	var list struct {
		Leases []struct {
			ID uint64 `json:"id"`
		} `json:"leases"`
	}
	if err := json.Unmarshal(b, &list); err != nil {
		return err
	}
	for _, l := range list.Leases {
		if _, err := r.joule(ctx, filepath.Join(dir, check.ExplainFile(l.ID)), "lease", "explain", fmt.Sprint("L", l.ID), "--limit", pageMax); err != nil {
			return err
		}
	}
	return nil
}

// joule runs a command and saves its JSON output in the file to.
func (r *run) joule(ctx context.Context, to string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, r.Programs.Joule, append(args, "--output", "json")...)
	cmd.Env = []string{"JOULE_ADDR=" + r.cluster.SettlementURL()}
	b, err := cmd.Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			err = fmt.Errorf("%w: %s", err, exit.Stderr)
		}
		return nil, fmt.Errorf("joule %s: %w", strings.Join(args, " "), err)
	}
	return b, os.WriteFile(to, b, 0o644)
}
