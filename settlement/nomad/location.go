package nomad

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/geo"
)

// The keys of a job's meta block that say where it may run.
const (
	NearMeta    = "joule_near"    // a gateway's name
	WithinMeta  = "joule_within"  // the longest round trip to that gateway, such as "30ms"
	CountryMeta = "joule_country" // codes, separated by commas
)

// DefaultWithinMs is the round trip that counts as near unless a job says otherwise.
const DefaultWithinMs = 30

// Location is where a job may run. The zero value is anywhere.
type Location struct {
	Near      string // a gateway; "": none
	WithinMs  uint32 // 0 without a gateway
	Countries string // sorted codes, separated by commas; "": any
}

var gatewayName = regexp.MustCompile(`^[A-Za-z0-9][\w.-]{0,63}$`)

// IsGatewayName reports whether the ledger and jobs can name a gateway so.
func IsGatewayName(name string) bool { return gatewayName.MatchString(name) }

// ParseLocation reads the values of NearMeta, WithinMeta and CountryMeta. Its errors begin with
// "near", "within" or "country".
func ParseLocation(near, within, countries string) (Location, error) {
	loc := Location{Near: near}
	switch {
	case near == "" && within != "":
		return Location{}, errors.New("within: needs a gateway to be near")
	case near != "" && !IsGatewayName(near):
		return Location{}, fmt.Errorf("near: want a gateway's name, got %.80q", near)
	case within != "":
		limit, err := time.ParseDuration(within)
		if err != nil || limit < 5*time.Millisecond || limit > time.Second {
			return Location{}, fmt.Errorf("within: want a round trip from 5ms to 1s, got %.40q", within)
		}
		loc.WithinMs = uint32(limit.Milliseconds())
	case near != "":
		loc.WithinMs = DefaultWithinMs
	}
	if countries == "" {
		return loc, nil
	}
	var codes []string
	for text := range strings.SplitSeq(countries, ",") {
		code, err := geo.Country(text)
		if err != nil {
			return Location{}, fmt.Errorf("country: %w", err)
		}
		codes = append(codes, code)
	}
	slices.Sort(codes)
	loc.Countries = strings.Join(slices.Compact(codes), ",")
	return loc, nil
}

// LocationOf reads a job's meta block.
func LocationOf(meta map[string]string) (Location, error) {
	loc, err := ParseLocation(meta[NearMeta], meta[WithinMeta], meta[CountryMeta])
	if err != nil {
		return loc, fmt.Errorf("meta.joule_%w", err)
	}
	return loc, nil
}

// IsLocated reports whether a job names a gateway or a country.
func IsLocated(job *api.Job) bool { return job.Meta[NearMeta] != "" || job.Meta[CountryMeta] != "" }

// StartsLocatedRuns reports whether a job with a location is periodic or parameterized, and not one of such a job's runs.
func StartsLocatedRuns(job *api.Job) bool {
	return IsLocated(job) && (job.Periodic != nil || job.ParameterizedJob != nil) && valueOr(job.ParentID, "") == ""
}

// Anywhere reports whether the location rules no host out.
func (l Location) Anywhere() bool { return l == Location{} }

// Within returns the limit as WithinMeta has it; "" without a gateway.
func (l Location) Within() string {
	if l.Near == "" {
		return ""
	}
	return fmt.Sprint(l.WithinMs, "ms")
}

// Meta is the inverse of LocationOf.
func (l Location) Meta() map[string]string {
	meta := map[string]string{}
	if l.Near != "" {
		meta[NearMeta], meta[WithinMeta] = l.Near, l.Within()
	}
	if l.Countries != "" {
		meta[CountryMeta] = l.Countries
	}
	return meta
}
