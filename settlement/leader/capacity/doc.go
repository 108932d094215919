// Package capacity is the leader's duty of autoscaling pools: it sets how many slots are
// held and how many tasks stand by.
//
// Scaling has two speeds. Package failover gives a slot to a standby within milliseconds.
// Nomad needs seconds to start a new standby. So a pool grows into its standbys at once,
// and the count of the job's group follows.
//
// Trend.Size makes the decision, without a clock or I/O, and the Controller carries it out.
// Nothing is stored: a new leader starts from the pools' present sizes, and shrinks none
// until it has watched for the policy's idle time.
package capacity
