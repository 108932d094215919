package apps

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/retry"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/bucket"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func retryCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "retry", Usage: "start a failed or stopped run again, or all such runs with a label", Args: []string{"NAME"}, Run: retryRuns,
		Description: "The run keeps its name, its record and its settings, resumes from its checkpoint, and is detached.",
		Flags: []cli.Flag{frame.TextFlag("memory", "a new memory limit in `MIB`, or such as 2GiB"),
			frame.TextFlag("budget", "a new budget in `USD`, which includes the earlier attempts"), frame.CustomerFlag()}})
}

// retrier is one use of `joule retry`.
type retrier struct {
	in        *frame.Invocation
	customer  string
	memoryMiB int    // 0: as before
	budget    string // "": as before
}

// retried is the JSON output of `joule retry`.
type retried struct {
	Jobs []string `json:"jobs"`
}

func retryRuns(in *frame.Invocation) error {
	r := &retrier{in: in}
	if err := r.readFlags(); err != nil {
		return err
	}
	records, err := dialRuns(in)
	if err != nil {
		return err
	}
	r.customer = records.customer
	runs, err := records.current(in.Arg(0), true)
	if err != nil {
		return err
	}
	runs = slices.DeleteFunc(runs, func(run *joulev1.Run) bool { return !run.HasEnded() || run.State == joulev1.RunSucceeded })
	if len(runs) == 0 {
		return frame.Failf(frame.ExitConflict, "`joule runs "+in.Arg(0)+"` shows the state", "%s has no failed or stopped run", in.Arg(0))
	}
	result := retried{Jobs: []string{}}
	err = withNomad(in, func(_ string, client *app.Client) error {
		var errs []error
		for _, run := range runs {
			if err := r.submit(client, run); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", run.Name, err))
				continue
			}
			result.Jobs = append(result.Jobs, run.Name)
		}
		return errors.Join(errs...)
	})
	if len(result.Jobs) == 0 {
		return err
	}
	return errors.Join(err, in.Value(result, result.write))
}

func (r retried) write(w io.Writer) error {
	for _, name := range r.Jobs {
		if _, err := fmt.Fprintln(w, output.Clean(name)); err != nil {
			return err
		}
	}
	return nil
}

func (r *retrier) readFlags() (err error) {
	if r.in.CLI.IsSet("memory") {
		sizes, err := readResources(r.in, runResources.usual, runResources)
		if err != nil {
			return err
		}
		r.memoryMiB = sizes.memoryMiB
	}
	if r.in.CLI.IsSet("budget") {
		r.budget, err = usdText("--budget", r.in.CLI.String("budget"))
	}
	return err
}

func (r *retrier) submit(client *app.Client, run *joulev1.Run) error {
	job, err := retry.Job(run)
	if err != nil {
		return err
	}
	if err := r.renewKey(job); err != nil {
		return err
	}
	task := job.TaskGroups[0].Tasks[0]
	if r.memoryMiB != 0 {
		task.Resources.MemoryMB = &r.memoryMiB
	}
	if r.budget != "" {
		task.Config["budget"] = r.budget
	}
	return retry.Submit(r.in.CLI.Context, client, job)
}

// renewKey gives a job that had a temporary key the current one. Without that, the former one must still be stored.
func (r *retrier) renewKey(job *api.Job) error {
	former := job.Meta[bucket.SecretMeta]
	if !strings.HasPrefix(former, bucket.TemporarySecretPrefix) {
		return nil
	}
	o := &frame.JobOptions{}
	o.In, o.Out, o.Checkpoint = job.Meta[bucket.AreaMeta+bucket.In], job.Meta[bucket.AreaMeta+bucket.Out], job.Meta[bucket.AreaMeta+bucket.Checkpoint]
	err := provideBucketKey(r.in, r.customer, o)
	if err == nil {
		job.SetMeta(bucket.SecretMeta, o.BucketSecret)
	}
	if !isMissingKey(err) {
		return err
	}
	stored, listErr := frame.Call(r.in, frame.Client.ListSecrets, &joulev1.ListSecretsRequest{Customer: r.customer})
	if slices.ContainsFunc(stored.GetSecrets(), func(s *joulev1.Secret) bool { return s.Name == former }) {
		return nil
	}
	return errors.Join(err, listErr)
}
