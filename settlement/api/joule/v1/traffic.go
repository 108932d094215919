package joulev1

import "slices"

// Traffic sums the figures of a job's HTTP services, or of its TCP services, over all gateways. It
// returns nil if the job has none of that kind.
func (x *JobMetrics) Traffic(tcp bool) (sum *ServiceMetrics) {
	for _, s := range x.GetServices() {
		if s.Tcp != tcp {
			continue
		}
		if sum == nil {
			sum = &ServiceMetrics{Tcp: tcp, LastMinute: NewAnswers()}
		}
		sum.LastMinute.Add(s.LastMinute)
		sum.InFlight, sum.Waiting, sum.Connections = sum.InFlight+s.InFlight, sum.Waiting+s.Waiting, sum.Connections+s.Connections
	}
	return sum
}

// Addresses returns all that leads to the job: its URLs, its TCP addresses, then its private names.
func (x *Job) Addresses() []string {
	return slices.Concat(x.GetUrls(), x.GetTcpAddresses(), x.GetPrivateNames())
}
