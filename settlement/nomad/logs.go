package nomad

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/hashicorp/nomad/api"
)

// LogTail returns up to size bytes from the end of a task's "stdout" or "stderr". Its error wraps
// ErrForbidden, ErrNoAllocation or ErrUnreachable.
func (c *Client) LogTail(ctx context.Context, namespace, alloc, task, stream string, size int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	ctx, err := c.forHost(ctx, namespace)
	if err != nil {
		return nil, err
	}
	// AllocFS().Logs would first dial the address that the supplier's node advertises, and send it our token.
	body, err := c.api.Raw().Response("/v1/client/fs/logs/"+url.PathEscape(alloc), (&api.QueryOptions{Namespace: namespace,
		Params: map[string]string{"task": task, "type": stream, "plain": "true", "origin": "end", "offset": strconv.Itoa(size)}}).WithContext(ctx))
	if statusOf(err) == http.StatusForbidden {
		return nil, callError(err, "read logs")
	}
	if err != nil {
		return nil, lookupError(err, "allocation", alloc)
	}
	defer func() { _ = body.Close() }()
	tail, err := io.ReadAll(io.LimitReader(body, int64(size)))
	return tail, callError(err, "read logs")
}
