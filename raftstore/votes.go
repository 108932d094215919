package raftstore

import (
	"github.com/hashicorp/raft"
)

// In Raft, a vote depends only on terms and logs. hashicorp/raft also refuses a candidate
// that isn't a voter in the local configuration, which may be outdated. A server that was
// away while another was replaced would refuse the replacement, and the two would never
// elect a leader. So requests for votes are relabelled as coming from a known voter. A
// removed server gains nothing: nobody votes while there is a leader, and later its log is
// too old.

// fromVoter returns a copy of a request for a vote with its sender replaced by voterID, and
// other commands unchanged. It copies because in-memory transports share the command.
func fromVoter(command any, r *raft.Raft) any {
	switch c := command.(type) {
	case *raft.RequestVoteRequest:
		asked := *c
		asked.ID = voterID(c.ID, r)
		return &asked
	case *raft.RequestPreVoteRequest:
		asked := *c
		asked.ID = voterID(c.ID, r)
		return &asked
	}
	return command
}

// voterID returns id if that server is a voter, else the id of any voter.
func voterID(id []byte, r *raft.Raft) []byte {
	voter := id
	for _, s := range r.GetConfiguration().Configuration().Servers {
		switch {
		case s.Suffrage != raft.Voter:
		case string(s.ID) == string(id):
			return id
		default:
			voter = []byte(s.ID)
		}
	}
	return voter
}

// The stable keys under which hashicorp/raft stores its last vote.
const (
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// forgetCandidate comes before a new vote is stored. The library writes the vote's term first, and then its
// candidate. A crash in between would give the new term's vote to the previous candidate, however short its log is.
// The empty value reads back as non-nil, so the library takes it for another candidate.
func (s *failStop) forgetCandidate() error { return s.Set([]byte(keyVoteCandidate), nil) }
