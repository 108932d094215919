package transfer

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/filetree"
)

// The requests to the task's init. The task can replace their answers, so none is trusted.

// read makes a request, and passes its output to consume. The output ends with the request's error, if it has one.
func (r *Run) read(ctx context.Context, verb, argument string, consume func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	output, w := io.Pipe()
	defer func() { _ = output.Close() }()
	go func() { w.CloseWithError(r.Request(ctx, verb, argument, strings.NewReader(""), w)) }()
	return consume(output)
}

// ask makes a request that has a short answer.
func (r *Run) ask(ctx context.Context, verb, argument string) (answer string, err error) {
	const answerBytesMax = 128
	err = r.read(ctx, verb, argument, func(output io.Reader) error {
		text, err := io.ReadAll(io.LimitReader(output, answerBytesMax))
		answer = string(text)
		return err
	})
	return answer, err
}

// tell sends a control message.
func (r *Run) tell(ctx context.Context, verb string) error {
	return repeat(ctx, func(ctx context.Context) error {
		_, err := r.ask(ctx, verb, "")
		return err
	})
}

// say writes a line to the task's standard error, where its customer reads it.
func (r *Run) say(ctx context.Context, format string, args ...any) {
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), "\x00", "")
	_, err := r.ask(ctx, batchinit.Say, fmt.Sprintf("%.900s", text))
	r.Log.Info("bucket transfer", "text", fmt.Sprintf("%.900s", text), "told", err == nil)
}

func (r *Run) newProgress(ctx context.Context, what string) *filetree.Progress {
	return filetree.NewProgress("downloading "+what, func(line string) { r.say(ctx, "%s", line) })
}

// input is the standard input of a running request.
type input struct {
	*io.PipeWriter
	ended chan error
}

// write starts a request. The caller must call finish.
func (r *Run) write(ctx context.Context, verb, argument string) *input {
	reader, w := io.Pipe()
	in := &input{w, make(chan error, 1)}
	go func() {
		err := r.Request(ctx, verb, argument, reader, io.Discard)
		if err != nil {
			err = fmt.Errorf("write the files: %w", err)
		}
		_ = reader.CloseWithError(err)
		in.ended <- err
	}()
	return in
}

// finish ends the input, and returns nil if the task has written all of it.
func (in *input) finish() error {
	_ = in.Close() // always nil
	return <-in.ended
}
