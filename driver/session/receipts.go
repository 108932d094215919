package session

import (
	"context"
	"net/http"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/wire"
)

// nextBatch chooses the pending records to send together. A final record goes alone, so that its
// receipt can show the host's signature without any other lease's usage. It waits until it is the oldest.
func nextBatch(pending []wire.Record) []wire.Record {
	if pending[0].Final {
		return pending[:1]
	}
	batch := make([]wire.Record, 0, len(pending))
	for i := range pending {
		if !pending[i].Final {
			batch = append(batch, pending[i])
		}
	}
	return batch
}

// Receipts asks one server for the receipts of this host's leases.
func (s *Sessions) Receipts(ctx context.Context, url string, leases []uint64, knownSize int64) (*joulev1.Receipts, error) {
	api := joulev1connect.NewReceiptServiceClient(&http.Client{Transport: s.taskTransport}, url, connect.WithReadMaxBytes(receiptsBytesMax))
	return api.GetHostReceipts(ctx, &joulev1.GetHostReceiptsRequest{Auth: s.auth("GetHostReceipts", ""), LeaseIds: leases, KnownSize: knownSize})
}

const receiptsBytesMax = 8 << 20
