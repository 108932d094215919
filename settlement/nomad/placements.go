package nomad

import (
	"context"
	"encoding/json"

	"github.com/hashicorp/nomad/api"
)

// FollowAllocations calls changed with the node's ID whenever one of a node's allocations is created or
// updated. It calls began once Nomad has accepted the subscription, and returns when that ends.
func (c *Client) FollowAllocations(ctx context.Context, began func(), changed func(node string)) error {
	opts := &api.QueryOptions{Namespace: api.AllNamespacesNamespace, Params: map[string]string{"topic": string(api.TopicAllocation)}}
	body, err := c.api.Raw().Response("/v1/event/stream", opts.WithContext(ctx))
	if err != nil {
		return callError(err, "follow allocations")
	}
	defer func() { _ = body.Close() }()
	began()
	stream := json.NewDecoder(body)
	for {
		var batch struct {
			Events []struct {
				Payload struct{ Allocation struct{ NodeID string } }
			}
		}
		if err := stream.Decode(&batch); err != nil {
			return callError(err, "follow allocations")
		}
		for _, event := range batch.Events {
			changed(event.Payload.Allocation.NodeID)
		}
	}
}
