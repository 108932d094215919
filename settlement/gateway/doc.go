// Package gateway is the reverse proxy in front of services that run on suppliers' hosts.
//
// It learns from the settlement servers which services exist, under which names, and who
// holds their slots (Follower, Table). It sends each request to the holder with the fewest
// in flight, through the tunnel that the holder's host has dialled (package tunnel), or
// queues it. When a slot moves, it cancels the old holder's requests and retries them on
// the new one where that is safe. It keeps nothing on disk. Without a server it goes on
// with its last table.
package gateway
