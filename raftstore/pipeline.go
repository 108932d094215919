package raftstore

import (
	"sync"

	"github.com/hashicorp/raft"
)

// The library stops reading a pipeline's responses at the first refusal, but may send a few more
// requests before it notices. Those would wait forever for a reader: the follower would get no more
// entries, and Shutdown would never return. So the responses go into a buffer.

// unreadResponsesMax is far above what the library sends. Before each request, it notices the
// refusal with a chance of at least a quarter.
const unreadResponsesMax = 256

// AppendEntriesPipeline implements raft.Transport.
func (t safeTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.Transport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	closed := make(chan struct{})
	p := &bufferedPipeline{AppendPipeline: inner, responses: make(chan raft.AppendFuture, unreadResponsesMax), stop: sync.OnceFunc(func() { close(closed) })}
	go p.forward(closed)
	return p, nil
}

type bufferedPipeline struct {
	raft.AppendPipeline
	responses chan raft.AppendFuture
	stop      func()
}

func (p *bufferedPipeline) forward(closed <-chan struct{}) {
	for {
		select {
		case response := <-p.AppendPipeline.Consumer():
			select {
			case p.responses <- response:
			case <-closed:
				return
			}
		case <-closed:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *bufferedPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close implements raft.AppendPipeline.
func (p *bufferedPipeline) Close() error {
	p.stop()
	return p.AppendPipeline.Close()
}
