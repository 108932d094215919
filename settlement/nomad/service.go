package nomad

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
)

// Service is what a pool's tasks offer to users (their config's block "service").
type Service struct {
	Namespace, Job, Group string

	Port           uint16        // in the task's own network
	Names          []string      // the customer's own, in lower case
	MaxConcurrency uint32        // requests that one task has at once
	MaxWebSockets  uint32        // that one task has at once, beside its requests
	Wait           time.Duration // of a request for a task; 0: the job doesn't say
	Start          time.Duration // that a task may take to get ready
	RetryNever     bool          // no request that has reached a task is repeated
	RetryAll       bool          // any request may be repeated on another task
	Affinity       bool          // a browser stays with one task while that lasts
	TCP            bool          // it takes connections, not HTTP requests
	Passthrough    bool          // its tasks end TLS themselves
	Private        bool          // only its customer's tasks reach it
	RequireKey     bool          // gateways pass only requests with an API key
	Active         uint16        // tasks that answer at the same time, unless Scaling says otherwise
	Scaling        *Scaling      // nil: its pool has the size that the job says
}

// Bounds on what a job may ask for.
const (
	serviceNamesMax       = 16
	maxConcurrencyMost    = 10_000
	maxConcurrencyDefault = 32
	maxWebSocketsDefault  = 1000
	waitLeast, waitMost   = time.Millisecond, time.Hour
)

// Service looks up what the task of an allocation serves; nil: nothing. Its errors are those
// of Task.
func (c *Client) Service(ctx context.Context, allocID, task string) (*Service, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	alloc, _, err := c.api.Allocations().Info(allocID, (&api.QueryOptions{Namespace: api.AllNamespacesNamespace}).WithContext(ctx))
	if err != nil {
		return nil, lookupError(err, "allocation", allocID)
	}
	spec := findTask(alloc, task)
	if spec == nil {
		return nil, fmt.Errorf("%w: allocation %s has no task %q", ErrNoAllocation, alloc.ID, task)
	}
	s, err := serviceOf(groupOf(alloc.Job, alloc.TaskGroup), spec)
	if err != nil {
		return nil, fmt.Errorf("%w: job %q task %q: %w", ErrBadTerms, alloc.JobID, task, err)
	}
	if s != nil {
		s.Namespace, s.Job = alloc.Namespace, alloc.JobID
		if onEveryNode(alloc.Job) { // its lease is from before such pools were refused
			s.Scaling = nil
		}
	}
	return s, nil
}

// serviceOf reads what a task of a group serves, and how its pool is sized.
func serviceOf(g *api.TaskGroup, t *api.Task) (*Service, error) {
	s, err := readService(t.Config)
	if err != nil {
		return nil, err
	}
	scaling, err := readScaling(g, s)
	if err != nil || s == nil {
		return nil, err
	}
	pool, err := singleBlock(t.Config["pool"])
	if err != nil {
		return nil, fmt.Errorf("pool: %w", err)
	}
	active, _ := wholeNumber(pool["active"])
	s.Active, s.Scaling = uint16(min(max(active, 0), slotsMax)), scaling
	s.Group, s.Start = valueOr(g.Name, ""), min(startTime(g), waitMost)
	return s, nil
}

// readService parses the service block, which needs a pool block; nil if there is none.
func readService(config map[string]any) (*Service, error) {
	block, err := singleBlock(config["service"])
	if err != nil {
		return nil, fmt.Errorf("service: %w", err)
	}
	if block == nil {
		return nil, nil
	}
	if config["pool"] == nil {
		return nil, errors.New(`service: a service moves between the tasks of a pool: add a block such as pool { active = 1 }`)
	}
	port, ok := wholeNumber(block["port"])
	if !ok || port < 1 || port > 65535 {
		return nil, fmt.Errorf("service.port: must be a number from 1 to 65535, got %v", block["port"])
	}
	s := &Service{Port: uint16(port)}
	if s.MaxConcurrency, err = readLimit(block, "max_concurrency", maxConcurrencyDefault); err != nil {
		return nil, err
	}
	if s.MaxWebSockets, err = readLimit(block, "max_websockets", max(maxWebSocketsDefault, s.MaxConcurrency)); err != nil {
		return nil, err
	}
	if v := block["wait"]; v != nil {
		text, _ := v.(string)
		if s.Wait, err = time.ParseDuration(strings.TrimSpace(text)); err != nil || s.Wait < waitLeast || s.Wait > waitMost {
			return nil, fmt.Errorf(`service.wait: must be a time from %s to %s such as "2m", got %v`, waitLeast, waitMost, v)
		}
	}
	switch v := block["retry"]; v {
	case nil, "", "safe":
	case "all":
		s.RetryAll = true
	case "never":
		s.RetryNever = true
	default:
		return nil, fmt.Errorf(`service.retry: must be "safe", "all" or "never", got %v`, v)
	}
	if s.Affinity, err = readSwitch(block, "affinity"); err != nil {
		return nil, err
	}
	if s.RequireKey, err = readSwitch(block, "require_key"); err != nil {
		return nil, err
	}
	if err := s.readProtocol(block); err != nil {
		return nil, err
	}
	s.Names, err = readNames(block["names"])
	return s, err
}

// readSwitch parses a key that is true or false, and false if it is missing.
func readSwitch(block map[string]any, key string) (bool, error) {
	switch v := block[key]; v {
	case nil, false, "false":
		return false, nil
	case true, "true":
		return true, nil
	default:
		return false, fmt.Errorf("service.%s: must be true or false, got %v", key, v)
	}
}

// readProtocol parses how the service is reached, and by whom. It refuses keys that would have
// no effect then.
func (s *Service) readProtocol(block map[string]any) (err error) {
	switch v := block["protocol"]; v {
	case nil, "", "http":
	case "tcp":
		s.TCP = true
	default:
		return fmt.Errorf(`service.protocol: must be "http" or "tcp", got %v`, v)
	}
	if s.Passthrough, err = readSwitch(block, "passthrough"); err != nil {
		return err
	}
	if s.Private, err = readSwitch(block, "private"); err != nil {
		return err
	}
	switch {
	case s.Private && block["names"] != nil:
		return fmt.Errorf("service.names: a private service has no public names, got %v", block["names"])
	case s.Passthrough && !s.TCP:
		return errors.New(`service.passthrough: needs protocol = "tcp", since the gateway can't read the requests`)
	case !s.TCP:
		return nil
	}
	for _, key := range []string{"retry", "affinity", "max_websockets", "require_key"} {
		if v := block[key]; v != nil {
			return fmt.Errorf(`service.%s: is for HTTP: leave it out with protocol = "tcp", got %v`, key, v)
		}
	}
	s.MaxConcurrency, err = readLimit(block, "max_concurrency", maxWebSocketsDefault)
	s.MaxWebSockets, s.RetryNever = s.MaxConcurrency, true
	return err
}

// readLimit parses a per-task limit such as max_concurrency, with a default.
func readLimit(block map[string]any, key string, missing uint32) (uint32, error) {
	v := block[key]
	if v == nil {
		return missing, nil
	}
	n, ok := wholeNumber(v)
	if !ok || n < 1 || n > maxConcurrencyMost {
		return 0, fmt.Errorf("service.%s: must be a number from 1 to %d, got %v", key, maxConcurrencyMost, v)
	}
	return uint32(n), nil
}

func readNames(v any) ([]string, error) {
	if v == nil {
		return nil, nil
	}
	list, ok := v.([]any)
	if !ok {
		return nil, fmt.Errorf(`service.names: must be a list such as ["chat.example.com"], got %v`, v)
	}
	if len(list) > serviceNamesMax {
		return nil, fmt.Errorf("service.names: at most %d, got %d", serviceNamesMax, len(list))
	}
	names := make([]string, len(list))
	for i, v := range list {
		name, _ := v.(string)
		names[i] = strings.ToLower(name)
		if !isHostName(names[i]) {
			return nil, fmt.Errorf(`service.names: must be host names such as "chat.example.com", got %v`, v)
		}
	}
	return names, nil
}

// ServiceNames checks a customer's own domain names, and returns them in lower case.
func ServiceNames(names []string) ([]string, error) {
	list := make([]any, len(names))
	for i, name := range names {
		list[i] = strings.TrimSuffix(name, ".")
	}
	return readNames(list)
}

// isHostName reports whether s is a DNS name of two or more labels, and not an IP address.
func isHostName(s string) bool {
	labels := strings.Split(s, ".")
	if len(s) > 253 || len(labels) < 2 || strings.Trim(labels[len(labels)-1], "0123456789") == "" {
		return false
	}
	for _, l := range labels {
		if l == "" || len(l) > 63 || l[0] == '-' || l[len(l)-1] == '-' ||
			strings.Trim(l, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
			return false
		}
	}
	return true
}
