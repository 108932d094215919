package hostapi

import (
	"errors"
	"fmt"
)

// Service makes a pool reachable for users, whose requests go to the holders of its slots.
// Only settlement servers and gateways read the rest of the job's service block.
type Service struct {
	Port      int    `json:"port"`                // on the task's own loopback
	Protocol  string `json:"protocol,omitempty"`  // "tcp", or else it is HTTP
	Private   bool   `json:"private,omitempty"`   // only tasks of its namespace reach it
	Namespace string `json:"namespace,omitempty"` // its job's; "" from older plugins
}

// Validate checks the port. The error names the key and its value.
func (s *Service) Validate() error {
	if s.Port < 1 || s.Port > 65535 {
		return fmt.Errorf("service.port: must be from 1 to 65535, as the task listens (got %d)", s.Port)
	}
	return nil
}

// CheckService reports every fault of a request's service, each with what to write instead.
func (r *StartRequest) CheckService() (faults []error) {
	if r.Service == nil {
		return nil
	}
	if err := r.Service.Validate(); err != nil {
		faults = append(faults, err)
	}
	if r.Pool == nil {
		faults = append(faults, errors.New("service: its address leads to who holds a slot of a pool: write a pool block beside it, such as pool { active = 1 }"))
	}
	if r.NetworkHost {
		faults = append(faults, errors.New("service: users reach a task in a network of its own, not in the host's: write mode = \"bridge\" in the group's network block, or leave out network_mode and ports"))
	}
	return faults
}
