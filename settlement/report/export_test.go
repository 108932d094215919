package report

import "context"

func (x *Index) SetBatchMax(n int) { x.batchMax = n }

func (x *Index) NeverWait() { x.patience = 0 }

func (x *Index) Verify(ctx context.Context) error { return x.verify(ctx) }

// SkipSync spares tests the disk's time.
func (x *Index) SkipSync(ctx context.Context) error {
	return x.withTurn(ctx, func() error { x.file.db.NoSync, x.file.db.NoGrowSync = true, true; return nil })
}

// Write brings the file to the journal's end.
func (x *Index) Write(ctx context.Context) error {
	if _, _, err := x.Report(ctx, Query{}); err != nil {
		return err
	}
	return x.withTurn(ctx, x.write)
}

// WaitForever keeps a slow machine from failing a test.
func (x *Index) WaitForever() { x.patience = 1 << 62 }
