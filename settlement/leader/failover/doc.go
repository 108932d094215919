// Package failover is the leader's duty of assigning the slots of pools. It moves a slot
// when the holder's host falls silent, when its task ends, isn't ready or is being stopped,
// and on request.
//
// A reachable holder is asked to release its slot, and confirms once that is on its disk. A
// silent holder's slot is first suspended, so that no server renews its term. The slot
// moves when a majority of the servers reports that their last renewal has expired (package
// witness). The new holder runs only once a majority acknowledges its epoch. So two members
// never hold a term for one slot, however late a message, a process or a server is (rule
// S1). The models in model/ check this.
//
// No slot moves while the servers themselves may be at fault (rule T3, guard.go).
package failover
