package raftstore

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestPipelineSendsWhileNobodyReadsResponses(t *testing.T) {
	listen := func() *raft.NetworkTransport {
		transport, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = transport.Close() })
		return transport
	}
	leader, follower := listen(), listen()
	const requests = 10
	go func() {
		for range requests {
			call := <-follower.Consumer()
			call.Respond(&raft.AppendEntriesResponse{Success: false}, nil)
		}
	}()
	pipeline, err := safeTransport{leader}.AppendEntriesPipeline("follower", follower.LocalAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = pipeline.Close() }()
	stuck := time.AfterFunc(30*time.Second, func() { _ = pipeline.Close() })
	defer stuck.Stop()
	for i := range requests {
		if _, err := pipeline.AppendEntries(&raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 1}, new(raft.AppendEntriesResponse)); err != nil {
			t.Fatalf("request %d: %v", i, err)
		}
	}
	for range requests {
		<-pipeline.Consumer()
	}
}
