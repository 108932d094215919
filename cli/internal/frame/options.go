package frame

import (
	"net"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/join/invitation"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// JoinOptions are those of package join.
type JoinOptions struct {
	Invitation   *invitation.Invitation
	Name         string
	Offer        func() (*joulev1.SetOfferRequest, error)
	ReplaceNomad func() error
	Deadline     time.Duration
	Force        bool
	Say          func(format string, args ...any)
	DataDir      string
	AllowPrivate func() bool
}

// JobOptions are the options of `joule run`.
type JobOptions struct {
	JobSpec
	Nomad  *api.Config // where the job is submitted
	Detach bool
	Events *events.Stream // gets the command's output too; may be nil
}

// JobSpec has the fields of batch.Spec, but is a type of its own: both are released.
type JobSpec struct {
	Image          string
	Entrypoint     []string
	Command        []string
	Name           string // "": generated
	Namespace      string // "": the environment's
	Env            map[string]string
	CPU, MemoryMiB int
	GPUs           int
	GPUModel       string
	MaxPrice       map[string]string // USD per hour, by dimension
	Budget         string
	MaxHourly      string
	StrictCap      bool
	Cheapest       []string // host names, cheapest first

	Label               string // bills it with the other runs that have this label
	Network             string // "none", "bridge" or "host"; "": what the host gives
	LogBufferMiB        int    // of each stream that the host keeps
	Stdin               bool
	In, Out, Checkpoint string // directories of this machine, or s3:// URLs; "": none
	CheckpointEvery     time.Duration
	TimeLimit, MaxWait  time.Duration // 0: none
	StopIdle            time.Duration // 0: never

	Secrets      map[string]string // their names, by variable
	AuthSecret   string            // with the registry's login; "": none
	Suppliers    []string          // whose hosts may run it; none: all
	NotSuppliers []string          // whose hosts must not run it
	Reach        []string          // private names
	Models       []hostapi.Model
	ModelBytes   int64         // 0: not known
	PullLimit    time.Duration // 0: the host's default
	KeepOutput   bool          // on the servers

	GPUMemoryMiB    int      // the least of each GPU, as it is sold; 0: any
	NetworkOptional bool     // if no host can make the bridge network, the run gets what its host gives
	InOmit          []string // slash paths below In that stay on this machine
	BucketSecret    string   // the key for the s3:// URLs
	Detached        bool     // the customer is notified when it ends

	Location nomad.Location

	Mounts     volume.Mounts // an Input mount beside In has the same files, which older hosts get from this machine
	ResultDirs []string      // "out" and "checkpoint", as far as the Results mount has them

	RescueVolume    string // as in batchinit.Config
	RegionHasBucket bool   // false: not known
	// FetchRescued fetches an allocation's results from RescueVolume, and brings Local up to date.
	FetchRescued func(job, alloc string) error
	// Local says which local files are the run's. It may be nil.
	Local *localdirs.Record
	// InSkip adds to InOmit whenever In is sent, since files may appear while a run waits. It may be nil.
	InSkip func(name string) bool
	// WhyHeld returns the place and the reason of a run that waits for its turn, or "". It may be nil.
	WhyHeld func(name string) string

	Requires   nomad.Requirements
	ImageBytes int64 // 0: not known
}

// CertificateOptions say what is to be made. Name is the authority's or the
// server's; CA and CAKey are an authority's files, for a server's.
type CertificateOptions struct {
	Dir, Name string
	CA, CAKey string
	DNS       []string
	IPs       []net.IP
	Validity  time.Duration
}
