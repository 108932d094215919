// Package failover gives the slots of pools to members that can run them, on the leader:
// when a holder's host falls silent, its task ends or isn't ready any more, when it
// leaves, or where somebody asks for it.
//
// A holder that answers is asked to give its slot up, and says so once that is on its
// disk. For a silent one the slot is suspended first, so that no server acknowledges its
// epoch any more; the slot changes hands once a majority of the servers has answered that
// what they had acknowledged has run out (package witness). Whoever gets it runs only when
// a majority acknowledges the new epoch. So however late a message, a process or a whole
// server is, no two members are within a term of one slot (rule S1); the models in model/
// hold that to the test.
//
// What may be the observers' own fault moves nothing (rule T3): see guard.go.
package failover
