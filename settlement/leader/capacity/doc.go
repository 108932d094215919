// Package capacity gives each pool whose job has a policy the size that its service needs:
// how many slots are held, and how many tasks stand by for them.
//
// Two gears do that. A slot is given to a standby within milliseconds (package failover); a
// standby is made by Nomad, which takes seconds, by the count of the job's group. So a pool
// grows into its standbys at once, and the count follows.
//
// Trend.Size is the whole judgement, without a clock or any I/O; the Controller, on the
// leader, feeds it and has it carried out. Nothing of it is kept: the next leader begins
// with what the pools have, and takes nothing off until it has watched for a policy's idle
// time.
package capacity
