package gpuwatch

import (
	"time"

	"github.com/joulecloud/joule/driver/gpu"
)

// unixFromUs is in the year 2001. No machine has been up for that long, so a later stamp is a Unix time.
const unixFromUs = 1e15

// Series follows one card's utilisation samples, and gives them Unix times. NVIDIA names no epoch
// for its stamps: some drivers count from 1970, and others from the boot. The zero value is ready.
type Series struct {
	AfterUs uint64 // Unix time up to which samples are left out

	newestUs uint64 // on the driver's clock
	offsetUs uint64 // from the driver's clock to Unix time
}

// Query asks for the samples that the series hasn't seen.
func (s *Series) Query(uuid string) gpu.Query { return gpu.Query{UUID: uuid, SinceUs: s.newestUs} }

// Take returns those of a reading's samples that are new. It returns nil only for nil, which means that they can't be read.
func (s *Series) Take(samples []gpu.Sample, now time.Time) []gpu.Sample {
	if samples == nil {
		return nil
	}
	seenUs := s.newestUs
	for _, sample := range samples {
		s.newestUs = max(s.newestUs, sample.AtUs)
	}
	// The newest sample is taken for a fresh one. If it was old, as on an idle card, a later sample gives a smaller offset.
	if s.newestUs != 0 && s.newestUs < unixFromUs {
		offsetUs := uint64(now.UnixMicro()) - s.newestUs
		if seenUs == 0 || offsetUs < s.offsetUs {
			s.offsetUs = offsetUs
		}
	}
	fresh := []gpu.Sample{}
	for _, sample := range samples {
		if sample.AtUs > seenUs && sample.AtUs+s.offsetUs > s.AfterUs {
			fresh = append(fresh, gpu.Sample{AtUs: sample.AtUs + s.offsetUs, Percent: sample.Percent})
		}
	}
	return fresh
}
