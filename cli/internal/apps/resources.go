package apps

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
)

// resources is what one task of `run` or `deploy` asks for.
type resources struct {
	cpu, memoryMiB int
	gpus           int
	gpu            string // a model, or app.AnyGPU; "": none
	gpuMemoryMiB   int    // 0: any
}

// resourceRules are a command's default and smallest values.
type resourceRules struct{ usual, least resources }

var (
	runResources = resourceRules{usual: resources{cpu: workMHz, memoryMiB: 300}, least: resources{cpu: 1, memoryMiB: 10}}
	mapResources = resourceRules{usual: resources{cpu: workMHz, memoryMiB: appResources.usual.memoryMiB}, least: appResources.least}
	appResources = resourceRules{usual: resources{cpu: app.Default().CPU, memoryMiB: app.Default().MemoryMiB}, least: resources{cpu: 20, memoryMiB: 16}}
)

const (
	sizeMax = 1 << 30 // MHz or MiB
	gpusMax = 1024

	// workMHz is the default CPU of runs and of a map's workers. It is about a core, and fits a host that sells one slow core.
	workMHz = 1800
	// memoryPerGPUMiB is the default memory of a task with GPUs.
	memoryPerGPUMiB = 8 << 10
)

func (r resourceRules) sizeFlags() []cli.Flag {
	return []cli.Flag{
		frame.TextFlag("cpu", fmt.Sprintf("reserved CPU per task, in `MHZ` or such as 4cores (default %d)", r.usual.cpu)),
		frame.TextFlag("memory", fmt.Sprintf("memory limit per task, in `MIB` or such as 2GiB (default %d, or 8GiB for each GPU)", r.usual.memoryMiB)),
	}
}

func (r resourceRules) flags() []cli.Flag {
	return slices.Concat(r.sizeFlags(), []cli.Flag{
		frame.TextFlag("gpu", "GPU `MODEL`, such as H100, or any"),
		frame.TextFlag("gpu-memory", "least memory of each GPU as it is sold, in `MIB` or such as 24GiB; implies --gpu any"),
		frame.TextFlag("gpus", "`NUMBER` of GPUs per task (default 1 with --gpu)"),
	}, requirementFlags(), []cli.Flag{
		frame.TextFlag("max-price", "highest `PRICES` to accept, in USD per hour: base=0.36,cpu=0.04,gpu=2.5,memory=0.01; hosts that charge for an unlisted item, such as traffic (per GiB), are excluded"),
		frame.TextFlag("max-hourly", "the most that a task may cost, in `USD` an hour, or none; its CPU is throttled to match (default: only exclude hosts that ask more than twice the quote)"),
		frame.TextFlag("budget", "stop after spending this `AMOUNT` in USD, counted across all of an app's versions"),
	})
}

var modelPattern = regexp.MustCompile(`^(\w([\w .-]{0,60}\w)?)?$`)

// readResources returns r as the given flags change it. An empty value restores the default.
func readResources(in *frame.Invocation, r resources, rules resourceRules) (resources, error) {
	hadGPUs, hadUsualMemory := r.gpus, r.memoryMiB == rules.usualMemory(r.gpus)
	for _, n := range []numberFlag{
		{"cpu", rules.least.cpu, sizeMax, rules.usual.cpu, &r.cpu},
		{"memory", rules.least.memoryMiB, sizeMax, rules.usual.memoryMiB, &r.memoryMiB},
		{"gpus", 0, gpusMax, 0, &r.gpus},
		{"gpu-memory", 0, sizeMax / 2, 0, &r.gpuMemoryMiB},
	} {
		if err := readNumber(in, n); err != nil {
			return r, err
		}
	}
	hintCPU(in)
	if err := checkGPUMemory(in, &r); err != nil {
		return r, err
	}
	modelGiven := in.CLI.IsSet("gpu")
	if modelGiven {
		r.gpu = strings.TrimSpace(in.CLI.String("gpu"))
	}
	switch {
	case modelGiven && !modelPattern.MatchString(r.gpu):
		return r, frame.Invalidf("", `--gpu: must be a model such as "RTX 4090", or any (got %q)`, frame.Short(r.gpu))
	case modelGiven && mibPattern.MatchString(r.gpu) && strings.HasSuffix(strings.ToLower(r.gpu), "b"):
		in.Hint("--gpu %s matches models with that in their name; --gpu-memory %[1]s chooses by memory", r.gpu)
		r.gpus = max(r.gpus, 1)
	case modelGiven && r.gpu == "", !modelGiven && r.gpus == 0:
		r.gpu, r.gpus, r.gpuMemoryMiB = "", 0, 0
	default:
		r.gpu, r.gpus = cmp.Or(r.gpu, app.AnyGPU), max(r.gpus, 1)
	}
	isReset := in.CLI.IsSet("memory") && strings.TrimSpace(in.CLI.String("memory")) == ""
	if isReset || !in.CLI.IsSet("memory") && hadUsualMemory && r.gpus != hadGPUs {
		r.memoryMiB = rules.usualMemory(r.gpus)
	}
	return r, nil
}

func (r resourceRules) usualMemory(gpus int) int { return max(r.usual.memoryMiB, gpus*memoryPerGPUMiB) }

// checkGPUMemory refuses a --gpu-memory that can't be meant, and otherwise lets it imply one GPU.
func checkGPUMemory(in *frame.Invocation, r *resources) error {
	const leastMiB = 1024
	switch {
	case !in.CLI.IsSet("gpu-memory") || r.gpuMemoryMiB == 0:
		return nil
	case r.gpuMemoryMiB < leastMiB:
		return frame.Invalidf("a number without a unit means MiB", "--gpu-memory: must be at least 1GiB, such as 24GiB (got %q)", frame.Short(in.CLI.String("gpu-memory")))
	case in.CLI.IsSet("gpus") && r.gpus == 0, in.CLI.IsSet("gpu") && strings.TrimSpace(in.CLI.String("gpu")) == "":
		return frame.Invalidf("", "--gpu-memory: needs a GPU, but --gpu or --gpus asks for none")
	}
	r.gpus = max(r.gpus, 1)
	return nil
}

// hintCPU warns of a --cpu that looks like a number of cores.
func hintCPU(in *frame.Invocation) {
	const plausibleMHz = 100
	n, err := strconv.Atoi(strings.TrimSpace(in.CLI.String("cpu")))
	if err != nil || n >= plausibleMHz {
		return
	}
	in.Hint("--cpu %d reserves %[1]d MHz, a small part of one core; for %[1]d cores, write --cpu %[1]dcores", n)
	_ = in.CLI.Set("cpu", fmt.Sprint(n, "MHz")) // a deploy reads its flags twice, and one hint is enough
}

// numberFlag is a flag with a whole number.
type numberFlag struct {
	name               string
	least, most, usual int
	into               *int
}

// readNumber stores a flag's value, if it is given. An empty value is the default.
func readNumber(in *frame.Invocation, n numberFlag) error {
	if !in.CLI.IsSet(n.name) {
		return nil
	}
	text, field := cmp.Or(strings.TrimSpace(in.CLI.String(n.name)), strconv.Itoa(n.usual)), "--"+n.name
	switch n.name {
	case "memory", "disk", "log-keep", "log-buffer", "gpu-memory":
		text, field = inMiB(text), field+" (MiB)"
	case "gpus":
		field += " (a count; --gpu chooses the model)"
	case "cpu":
		text, field = inMHz(text), field+" (MHz, or such as 4cores; a core has about 2500)"
	}
	value, err := frame.ParseUint(field, text, uint64(n.least), uint64(n.most))
	if err == nil {
		*n.into = int(value)
	}
	return err
}

var mibPattern = regexp.MustCompile(`(?i)^(\d{1,9}) ?([mg])i?b?$`)

// inMiB turns "2GiB" and "512m" into a plain number, and leaves other text alone.
func inMiB(text string) string {
	m := mibPattern.FindStringSubmatch(text)
	if m == nil {
		return text
	}
	n, _ := strconv.Atoi(m[1])
	if strings.EqualFold(m[2], "g") {
		n <<= 10
	}
	return strconv.Itoa(n)
}

var mhzPattern = regexp.MustCompile(`(?i)^(\d{1,9}(?:\.\d{1,9})?) ?(mhz|ghz|cores?)$`)

// mhzPerUnit has the size of a core that the servers' quotas assume.
var mhzPerUnit = map[string]float64{"mhz": 1, "ghz": 1000, "core": 2500, "cores": 2500}

// inMHz turns "4cores" and "1.5GHz" into a plain number, and leaves other text alone.
func inMHz(text string) string {
	m := mhzPattern.FindStringSubmatch(text)
	if m == nil {
		return text
	}
	n, _ := strconv.ParseFloat(m[1], 64) // the pattern has checked it
	return fmt.Sprintf("%.0f", math.Round(n*mhzPerUnit[strings.ToLower(m[2])]))
}
